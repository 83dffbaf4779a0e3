# differs: words NUMBER | the value stays as written
services:
  plain:
    build: .
    env_file: .env
  words:
    build: .
    command: one "two words" '$$PLAIN' ${PLAIN} ""
    user: "70:71"
    working_dir: /new/folder
    hostname: chosen
    environment:
      REPLACED: ${UNSET:-default} ${EMPTY-unused} ${PLAIN:+other}
      LITERAL: $$PLAIN $${PLAIN} {{ braces }}
      NUMBER: 1.50
      PLAIN:
      UNSET:
      DATABASE_URL: postgres://app:${DB_PASSWORD}@example.com/app
  entry:
    build: .
    entrypoint: [/start, own]
    user: "70"

name: composed

x-app: &app
  build: .
  environment:
    DATABASE_URL: postgresql://app:${DB_PASSWORD:?}@db:5432/app
    REDIS_URL: redis://cache:6379
    TITLE: ${TITLE:-Guestbook}

services:
  web:
    <<: *app
    ports: ["8000:8000"]
    depends_on:
      migrate: { condition: service_completed_successfully }
  worker:
    <<: *app
    command: flask work
    depends_on: [db, cache]
  migrate:
    <<: *app
    command: flask migrate
    depends_on:
      db: { condition: service_healthy }
  db:
    image: postgres:17
    environment:
      POSTGRES_USER: app
      POSTGRES_PASSWORD: ${DB_PASSWORD:?}
    volumes: [data:/var/lib/postgresql/data]
    healthcheck:
      test: pg_isready -h 127.0.0.1 -U app
      interval: 5s
  cache:
    image: redis:8
    command: --appendonly yes
    volumes: [queue:/data]

volumes:
  data:
  queue:

# differs: web to-hidden | whatever their networks
services:
  web:
    build: .
    ports: ["8000"]
    environment: { PEERS: to-api to-quiet to-nickname to-chosen to-hidden to-absent to-old_name to-api.local }
  api:
    build: .
    expose: [8000]
    hostname: chosen
    networks: { default: { aliases: [nickname, old_name, api.local] }, back: }
    environment: { PEERS: to-web to-api to-hidden }
  quiet:
    build: .
    environment: { PEERS: to-web }
  hidden:
    build: .
    networks: [back]
networks: { back: }

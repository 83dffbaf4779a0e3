# differs: web to-hidden | whatever their networks
# differs: web to-nickname | a service has one name
# differs: web to-chosen | a service has one name
services:
  web:
    build: .
    ports: ["8000"]
    environment: { PEERS: to-api to-quiet to-nickname to-chosen to-hidden to-absent }
  api:
    build: .
    expose: [8000]
    hostname: chosen
    networks: { default: { aliases: [nickname] }, back: }
    environment: { PEERS: to-web to-api to-hidden }
  quiet:
    build: .
    environment: { PEERS: to-web }
  hidden:
    build: .
    networks: [back]
networks: { back: }

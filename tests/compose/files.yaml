# differs: reader /etc/setting.conf writable | uploaded, and read-only
# differs: reader /run/secrets/token owner | every user can read the file
services:
  writer:
    build: .
    user: "70:70"
    volumes: ["media:/owned", "seeded:/seeded"]
    environment: { WRITES: /owned/new, FILES: /owned /owned/file /owned/more /seeded /seeded/file }
  worker:
    build: .
    user: "70:70"
    read_only: true
    volumes: ["media:/media"]
    depends_on: [writer]
    environment: { WRITES: /media/more, FILES: /media/new }
  reader:
    build: .
    volumes: ["media:/www:ro", "./setting.conf:/etc/setting.conf"]
    depends_on: [writer]
    secrets: [token]
    environment: { FILES: /www/new /www/file /etc/setting.conf /run/secrets/token }
  nested:
    build: .
    volumes: ["./site:/site", "media:/site/uploads/media", "./setting.conf:/site/setting.conf:ro"]
    tmpfs: [/site/cache]
    depends_on: [writer]
    environment: { WRITES: /site/cache/new, FILES: /site/uploads/media/new /site/setting.conf /site/cache/new }
  hardened:
    build: .
    user: "70:70"
    read_only: true
    tmpfs: [/scratch, "/seeded:uid=70"]
    volumes: ["own:/owned"]
    environment: { WRITES: /seeded/new, FILES: /seeded/new /seeded/file /scratch/new /owned /owned/file /start }
volumes: { media: , seeded: , own: }
secrets: { token: { file: setting.conf } }

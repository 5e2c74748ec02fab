# Three members on one machine, to try a cluster. Other services of this file reach it as raft://:${ALONCE_SECRET}@a:7420,b:7420,c:7420.
# docker compose --file compose.cluster.yaml exec a alonce status
x-member: &member
  build: .
  command: [serve, --data, /var/lib/alonce]
  environment:
    ALONCE_SECRET: ${ALONCE_SECRET:?Make one with openssl rand -hex 32}
    ALONCE_MEMBERS: "a:7420,b:7420,c:7420"
  restart: unless-stopped

services:
  a: { <<: *member, hostname: a, volumes: ["a:/var/lib/alonce"] }
  b: { <<: *member, hostname: b, volumes: ["b:/var/lib/alonce"] }
  c: { <<: *member, hostname: c, volumes: ["c:/var/lib/alonce"] }

volumes:
  a:
  b:
  c:

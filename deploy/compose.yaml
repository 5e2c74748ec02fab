# Other services of this file reach it as raft://:${ALONCE_SECRET}@alonce:7420.
services:
  alonce:
    build: .
    hostname: alonce
    command: [serve, --data, /var/lib/alonce]
    environment:
      ALONCE_SECRET: ${ALONCE_SECRET:?Make one with openssl rand -hex 32}
      ALONCE_LISTEN: "0.0.0.0:7420"
    ports: ["127.0.0.1:7420:7420"]
    volumes: ["records:/var/lib/alonce"]
    restart: unless-stopped
    healthcheck:
      test: [CMD, alonce, status]
      interval: 10s

volumes:
  records:

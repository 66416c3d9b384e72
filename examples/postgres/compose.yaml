# Set BACKUP_NODE to the node that stores the dumps. The database stays off that node.
services:
  db:
    image: postgres:17
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/password
    secrets: [password]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, -U, postgres]
      interval: 10s
      start_period: 2m
    deploy:
      placement:
        constraints: ["node.hostname!=${BACKUP_NODE:-pi-2}"]
      labels:
        bramble.backup: "0 3 * * *"
        bramble.backup.to: "${BACKUP_NODE:-pi-2}/backups:"
        bramble.backup.command: pg_dumpall --clean -U postgres
        bramble.backup.restore: psql -U postgres

volumes:
  data:

secrets:
  password:
    file: ./password.txt

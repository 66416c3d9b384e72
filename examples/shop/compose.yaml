# The stack of docs/stacks.md. Both services use the image from `bramble image whoami`.
services:
  web:
    image: whoami
    ports: ["8080:8000"]
    volumes: ["./site.conf:/etc/site.conf:ro"]
    depends_on: [db]
    deploy:
      replicas: ${REPLICAS:-2}
  db:
    image: whoami
    volumes: ["data:/data"]
    secrets: [password]
    deploy:
      labels:
        bramble.backup: "@daily"
        bramble.backup.to: "board1/backups:"

volumes:
  data:

secrets:
  password:
    file: ./password.txt

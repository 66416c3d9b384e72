services:
  broker:
    image: eclipse-mosquitto:2.0
    entrypoint:
      - sh
      - -ec
      - |
        cd /dev/shm
        umask 077
        cat /run/secrets/login > users
        mosquitto_passwd -U users
        printf 'listener 1883\npassword_file /dev/shm/users\n' > settings
        exec mosquitto -c settings
    user: "1883:1883"
    ports: ["1883:1883"]
    secrets: [{source: login, uid: "1883", mode: 0400}]
secrets:
  login: {environment: LOGIN}

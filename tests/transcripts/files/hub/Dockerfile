# What the tutorials take from Docker Hub, made without it. nginx and Redis are the real ones; Redis is the other
# databases, too. Applications are lines of shell that ask whom theirs ask. Above each stage stand its names.

# names: python:3 python:3.7-alpine node:6
FROM scratch AS base
COPY root /
RUN ["/bin/busybox", "--install", "-s", "/bin"]
COPY program /bin/
RUN for name in apk apt-get bash count envsubst flask groupadd npm openssl pip python3 serve useradd; do ln -s program /bin/$name; done && \
    mkdir -p /etc /home /tmp /run && \
    printf 'root:x:0:0:root:/root:/bin/sh\nnginx:x:101:101::/:/bin/sh\n' > /etc/passwd && \
    printf 'root:x:0:\nnginx:x:101:\n' > /etc/group
STOPSIGNAL SIGKILL

# names: nginx nginx:1.18.0-alpine
FROM base AS nginx
RUN mkdir -p /etc/nginx/conf.d /var/lib/nginx && \
    echo 'user root; events {} http { access_log /dev/stdout; include conf.d/*.conf; }' > /etc/nginx/nginx.conf && \
    echo 'server { return 200 "Welcome to nginx!"; }' > /etc/nginx/conf.d/default.conf
EXPOSE 80
CMD ["nginx", "-g", "daemon off;"]

# names: dockersamples/visualizer:stable
FROM nginx AS visualizer
RUN echo 'server { listen 8080; location /apis/ { proxy_pass http://unix:/var/run/docker.sock:/; } }' > /etc/nginx/conf.d/default.conf

# names: redis redis:alpine
FROM base AS redis
WORKDIR /data
EXPOSE 6379
ENTRYPOINT ["sh", "-c", "exec \"$@\" --protected-mode no", "--"]
STOPSIGNAL SIGTERM
CMD ["redis-server"]

# names: mongo:3
FROM base AS mongo
EXPOSE 27017
CMD redis-server --protected-mode no --appendonly yes --port 27017 --dir /data/db

# names: mysql:5.7
FROM base AS mysql
CMD redis-server --protected-mode no --appendonly yes --port 3306 --dir /var/lib/mysql

# names: wordpress
FROM base AS wordpress
CMD serve 80 'echo "Posts: $(count $WORDPRESS_DB_HOST)"'

# names: orangesnap/getstarted
FROM base AS getstarted
CMD serve 80 'echo "Visits: $(count redis:6379)"'

# names: hypriot/rpi-whoami
FROM base AS whoami
RUN printf '#!/bin/sh\nexec serve 8000 "echo \\"I\047m $HOSTNAME\\""\n' > /http && chmod +x /http
EXPOSE 8000
CMD ["/http"]

FROM node:6
EXPOSE 8000
CMD serve 8000 'echo "$(count $DB_HOST:27017) words"'

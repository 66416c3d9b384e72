FROM mongo:3

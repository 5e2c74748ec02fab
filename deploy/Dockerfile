# Put the file that `npm pack` has written beside this one.
FROM node:26-slim
COPY alonce-0.1.0.tgz /tmp/
RUN npm install --global /tmp/alonce-0.1.0.tgz && install -d -o node -g node /var/lib/alonce
USER node
EXPOSE 7420
ENTRYPOINT ["alonce"]

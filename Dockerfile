# See "Run in a container" in docs/operate/self-hosting.md.
# The base image needs Node.js 26, npm and apt-get. workerd needs glibc, so Alpine does not work.
ARG BASE_IMAGE=node:26-slim

FROM ${BASE_IMAGE} AS build
WORKDIR /src
COPY . .
# npm ci also builds dist/. dist/light is the package for Workers.
RUN npm ci && npm prune --omit=dev --ignore-scripts && rm -r dist/light

FROM ${BASE_IMAGE}
# workerd verifies S3 endpoints and webhooks against the system's CAs, which slim images omit.
RUN apt-get update \
  && apt-get install -y --no-install-recommends ca-certificates \
  && rm -rf /var/lib/apt/lists/*
COPY --from=build /src/node_modules /opt/quorate/node_modules
COPY --from=build /src/dist /opt/quorate/dist
COPY --from=build /src/package.json /src/LICENSE /opt/quorate/
RUN chmod +x /opt/quorate/dist/quorate.js \
  && ln -s /opt/quorate/dist/quorate.js /usr/local/bin/quorate \
  && install -d -o 65532 -g 65532 /var/lib/quorate

# Kubernetes can enforce runAsNonRoot only for a numeric user.
USER 65532:65532
ENV DATA_DIR=/var/lib/quorate/data HOME=/var/lib/quorate
VOLUME /var/lib/quorate
EXPOSE 2379 2380
ENTRYPOINT ["quorate"]
CMD ["serve", "--listen-client-urls=http://0.0.0.0:2379"]

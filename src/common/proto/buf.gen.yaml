# Writes src/api/gen (not in git): scripts/run.mjs runs it when a .proto file has changed.
version: v2
clean: true
inputs:
  - directory: src/common/proto
plugins:
  - local: [node, node_modules/@bufbuild/protoc-gen-es/bin/protoc-gen-es]
    out: src/common/gen
    opt:
      - target=js+dts
      - import_extension=js

# The types of the API in JSON, against which tsc checks the console.
version: v2
clean: true
plugins:
  - local: .build/ui/node_modules/.bin/protoc-gen-es
    out: .build/ui/api
    opt: [target=dts, json_types=true]

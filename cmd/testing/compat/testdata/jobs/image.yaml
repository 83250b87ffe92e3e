name: image
export: NONE
cwd: /data
image: 127.0.0.1:1/lab/train@sha256:1111111111111111111111111111111111111111111111111111111111111111
mount:
  - /sets:/in:ro
  - /scratch
roles:
  entry:
    mount: /other:/in
  trainer:
    command: train
  bare:
    command: watch
    image: null

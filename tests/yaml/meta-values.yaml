# Every meta parameter with a valid value.
graph: values
resources:
  noop:
  - name: all
    meta:
      noop: no
      retry: 3
      retryreset: false
      delay: 5000
      poll: 5
      limit: 0.2
      burst: 5
      sema: [mylock:2, a, "a:1", a]
      rewatch: true
      timeout: 250
      autoedge: no
      autogroup: no
  - name: for ever
    meta: {retry: -1, limit: 3, burst: 1}
  - name: unbounded
    meta: {limit: .inf, burst: 0}
  - name: off
    meta: {poll: 0, timeout: 0, delay: 0, retry: 0, sema: []}
  - name: usual
    meta: {poll: ~, limit: ~, burst: ~, sema: ~, retry: ~}
  - name: real
    meta: {limit: 1.5e1, burst: 0x10}

spring.data.redis:
  sentinel:
    master: mymaster
    nodes: 127.0.0.1:27001, 127.0.0.1:27002, 127.0.0.1:27003
    password: example
  password: example
  connect-timeout: 1s
  lettuce.pool.enabled: false

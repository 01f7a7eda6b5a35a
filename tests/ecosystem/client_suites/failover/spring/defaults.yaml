# At Spring's defaults, Lettuce asks for the primary in each transaction. It never leaves a frozen one.
spring.data.redis:
  sentinel:
    master: mymaster
    nodes: 127.0.0.1:27001, 127.0.0.1:27002, 127.0.0.1:27003
  lettuce.pool.enabled: false

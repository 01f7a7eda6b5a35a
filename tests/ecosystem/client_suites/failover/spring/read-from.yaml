# With `read-from`, Lettuce asks for the primary only after an event, so it depends on the members' reminders.
spring.data.redis:
  sentinel:
    master: mymaster
    nodes: 127.0.0.1:27001, 127.0.0.1:27002, 127.0.0.1:27003
  lettuce.read-from: upstream
  lettuce.pool.enabled: true
  timeout: 1s # frozen host
  connect-timeout: 1s # frozen host

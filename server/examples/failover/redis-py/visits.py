import threading, time
from redis import RedisError, Sentinel

class Members(Sentinel):
    lock = threading.Lock()

    def discover_master(self, name):
        with self.lock:
            return super().discover_master(name)

members = Members(
    [("127.0.0.1", 7001), ("127.0.0.1", 7002), ("127.0.0.1", 7003)],
    sentinel_kwargs={
        "retry": None,
        "socket_timeout": 1,  # frozen host
    },
    socket_timeout=1,  # frozen host
)
primary = members.master_for("mymaster")

def work(worker):
    while True:
        try:
            print(f"{worker} ok {primary.get('visits')} {primary.incr('visits')}\n", end="")
        except RedisError as error:
            print(f"{worker} failed {error}\n", end="")
        time.sleep(0.25)

for worker in range(3):
    threading.Thread(target=work, args=[worker]).start()

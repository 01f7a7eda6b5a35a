"""Django, Celery, a rate limiter, an API and a game, for compare.py. The arguments are the name, the port and the database of a cache.

An application prints a line when it is ready. For each line `COUNT SECONDS` that it reads, it serves that many users, spread over
that time, and prints what has happened as JSON. If it cannot keep up, it stops when the time is over. 0 seconds mean full speed.

Their data stop growing within two seconds, so that a recording and a later run have the same amount.
"""

import hashlib
import itertools
import json
import random
import subprocess
import sys
import time
import warnings

NAME, PORT, CACHE_DATABASE = sys.argv[1:4]
URL = f"redis://127.0.0.1:{PORT}"
CHANCE = random.Random(1)


class Shop:
    """Each page reads its session and three cached fragments. Few of the users who have a session are online."""

    USERS, ONLINE = 1000, 20
    FRAGMENTS = range(1, 8001)
    WEIGHTS = list(itertools.accumulate(fragment**-0.9 for fragment in FRAGMENTS))

    def __init__(self):
        import django
        from django.conf import settings

        backend = "django.core.cache.backends.redis.RedisCache"
        settings.configure(
            ALLOWED_HOSTS=["*"],
            CACHES={
                "default": {"BACKEND": backend, "LOCATION": f"{URL}/{CACHE_DATABASE}", "TIMEOUT": 3600},
                "sessions": {"BACKEND": backend, "LOCATION": f"{URL}/0"},
            },
            MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
            ROOT_URLCONF=__name__,
            SECRET_KEY="for a test",
            SESSION_CACHE_ALIAS="sessions",
            SESSION_ENGINE="django.contrib.sessions.backends.cache",
        )
        django.setup()

        from django.core.cache import caches
        from django.http import HttpResponse
        from django.test import Client
        from django.urls import path

        self.cache, self.sessions = caches["default"], caches["sessions"]
        self.counts = {"lookups": 0, "misses": 0}
        globals()["urlpatterns"] = [path("", lambda request: HttpResponse(self.page(request)))]

        # The users who have left, and a cache that has been running for a while. One pipeline each keeps the start short.
        prefix = "django.contrib.sessions.cache"
        self.idle = [prefix + CHANCE.randbytes(16).hex() for _ in range(self.USERS - self.ONLINE)]
        self.sessions.set_many({key: {"basket": CHANCE.randbytes(150).hex()} for key in self.idle}, settings.SESSION_COOKIE_AGE)
        earlier = list(dict.fromkeys(self.choose(15_000)))
        for start in range(0, len(earlier), 100):
            self.cache.set_many({key: self.render() for key in earlier[start : start + 100]})

        self.browsers = [Client() for _ in range(self.ONLINE)]
        for browser in self.browsers:
            browser.get("/?add=1")

    def choose(self, count):
        return [f"fragment:{number}" for number in CHANCE.choices(self.FRAGMENTS, cum_weights=self.WEIGHTS, k=count)]

    def render(self):
        self.counts["misses"] += 1
        return random.randbytes(1250).hex()

    def page(self, request):
        basket = request.session.get("basket", "")
        if "add" in request.GET:
            request.session["basket"] = basket[-300:] + "article "
        self.counts["lookups"] += 3
        return "".join(self.cache.get_or_set(key, self.render) for key in self.choose(3))

    def serve(self):
        CHANCE.choice(self.browsers).get("/?add=1" if CHANCE.random() < 0.2 else "/")

    def report(self):
        counts, self.counts = self.counts, dict.fromkeys(self.counts, 0)
        return counts

    def lost(self):
        return len(self.idle) - len(self.sessions.get_many(self.idle))


class Tasks:
    """A client of Celery waits for each result. The worker is another process."""

    def __init__(self):
        from celery import Celery

        def count_letters(text):
            return len(text)

        self.app = Celery("tasks", broker=URL, backend=URL)
        self.count_letters = self.app.task(count_letters, name="count_letters")
        self.app.conf.result_expires = 2
        if NAME == "celery-worker":
            warnings.filterwarnings("ignore", message=".*superuser")
            self.app.worker_main(["--quiet", "worker", "--pool", "solo", "--without-mingle", "--loglevel", "error"])
        self.worker = subprocess.Popen([sys.executable, __file__, "celery-worker", PORT, "0"], stdout=subprocess.DEVNULL)
        self.serve()

    def serve(self):
        assert self.count_letters.delay("letter" * 30).get(timeout=120) == 180


class Limiter:
    """Each call of an API counts towards the limit of its user."""

    def __init__(self):
        from limits import parse, storage, strategies

        self.limit = parse("5 per 2 seconds")
        self.limiter = strategies.MovingWindowRateLimiter(storage.storage_from_string(URL))
        self.serve()

    def serve(self):
        self.limiter.hit(self.limit, "api", str(CHANCE.randrange(2000)))


class Api:
    """Each call checks that its token is not revoked, and reads a cached page. A logout looks like the refill of a cache."""

    PAGES, LOGGED_OUT, HOUR = 2000, 500, 3600

    def __init__(self):
        from redis import Redis

        self.state, self.cache = Redis.from_url(f"{URL}/0"), Redis.from_url(f"{URL}/{CACHE_DATABASE}")
        self.counts = {"lookups": 0, "misses": 0}
        self.tokens = itertools.count()
        self.revoked = []
        for _ in range(self.LOGGED_OUT):
            self.log_out()
        for _ in range(3 * self.PAGES):
            self.serve()

    def log_out(self):
        key = f"revoked:{next(self.tokens)}"
        if self.state.get(key) is None:
            self.state.set(key, "", ex=self.HOUR)
            self.revoked.append(key)

    def serve(self):
        self.state.get(f"revoked:{10**6 + CHANCE.randrange(50)}")
        page = f"page:{int(self.PAGES * CHANCE.random() ** 3)}"
        self.counts["lookups"] += 1
        if self.cache.get(page) is None:
            self.counts["misses"] += 1
            self.cache.set(page, random.randbytes(5000), ex=self.HOUR)
        if CHANCE.random() < 0.005:
            self.state.lpush("orders", "order")
            self.log_out()

    report = Shop.report

    def lost(self):
        return len(self.revoked) - self.state.exists(*self.revoked)


class Game:
    """One leaderboard, which is too large for `record` to copy, beside the small keys of the players who are online."""

    PLAYERS, ONLINE, BATCH = 800_000, 500, 20_000
    FILL = "for player = ARGV[1], ARGV[2] do redis.call('ZADD', KEYS[1], player % 9973, redis.sha1hex(player)) end"

    def __init__(self):
        from redis import Redis

        self.redis = Redis.from_url(URL)
        for first in range(0, self.PLAYERS, self.BATCH):
            self.redis.eval(self.FILL, 1, "leaderboard", first, first + self.BATCH - 1)
        self.redis.mset({f"name:{player}": "player" for player in range(self.ONLINE)})

    def serve(self):
        player = CHANCE.randrange(self.ONLINE)
        self.redis.get(f"name:{player}")
        self.redis.zincrby("leaderboard", 1, hashlib.sha1(b"%d" % player).hexdigest())


def serve(application, count, seconds):
    begin, busy, served = time.monotonic(), 0, 0
    while served < count and not 0 < seconds < time.monotonic() - begin:
        time.sleep(max(0, begin + served * seconds / count - time.monotonic()))
        start = time.monotonic()
        application.serve()
        busy += time.monotonic() - start
        served += 1
    return {"served": served, "wait": busy / served, **getattr(application, "report", dict)()}


def main():
    application = {"django": Shop, "celery": Tasks, "celery-worker": Tasks, "limiter": Limiter, "tokens": Api, "leaderboard": Game}[NAME]()
    print("{}", flush=True)
    for line in sys.stdin:
        words = line.split()
        result = {"lost": application.lost()} if words == ["lost"] else serve(application, int(words[0]), float(words[1]))
        print(json.dumps(result), flush=True)


if __name__ == "__main__":
    main()

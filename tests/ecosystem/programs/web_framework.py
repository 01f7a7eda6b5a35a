"""Django: its cache, cached pages and sessions. argv is the port."""

import sys

import django
from django.conf import settings

PORT = int(sys.argv[1])

settings.configure(
    ALLOWED_HOSTS=["*"],
    CACHES={
        "default": {
            "BACKEND": "django.core.cache.backends.redis.RedisCache",
            "LOCATION": f"redis://127.0.0.1:{PORT}/1",
            "KEY_PREFIX": "site",
        }
    },
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="for a test",
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
)
django.setup()

from django.core.cache import cache  # noqa: E402
from django.http import HttpResponse, JsonResponse  # noqa: E402
from django.test import Client  # noqa: E402
from django.urls import path  # noqa: E402
from django.views.decorators.cache import cache_page  # noqa: E402

from checks import check, connect, together  # noqa: E402

RENDERED = []


def basket(request):
    """Adds an article to the visitor's session."""
    request.session["basket"] = request.session.get("basket", []) + [request.GET["add"]]
    return JsonResponse(request.session["basket"], safe=False)


def leave(request):
    request.session.flush()
    return HttpResponse("bye")


@cache_page(600)
def page(request):
    RENDERED.append(request.path)
    return HttpResponse(f"rendered {len(RENDERED)} times")


urlpatterns = [path("basket", basket), path("leave", leave), path("page", page)]


def values(r):
    check(cache.get("nosuch", "default"), "default", "a missing key")
    cache.set("object", {"list": [1, 2.5, None], "text": "caf\u00e9"}, timeout=100)
    check(cache.get("object"), {"list": [1, 2.5, None], "text": "caf\u00e9"}, "an object")
    assert 90 < r.ttl("site:1:object") <= 100, "the time to live"
    check(cache.add("object", 1), False, "add of a key that exists")
    check(cache.touch("object", None), True, "touch")
    check(r.ttl("site:1:object"), -1, "no time to live")
    cache.set_many({f"n{n}": n for n in range(100)})
    check(cache.get_many([f"n{n}" for n in range(100)]), {f"n{n}": n for n in range(100)}, "get_many")
    cache.set("count", 0)
    together(8, lambda _: [cache.incr("count") for _ in range(100)])
    check(cache.get("count"), 800, "incr")
    check(cache.get_or_set("made", lambda: "once"), "once", "get_or_set")
    check(cache.delete_many(["made", "count"]), None, "delete_many")
    check(cache.has_key("made"), False, "has_key")
    cache.set("gone", 1, timeout=0)
    check(cache.get("gone"), None, "a timeout of 0")


def pages():
    first = Client().get("/page")
    again = Client().get("/page")
    check(again.content, b"rendered 1 times", "a page from the cache")
    check(again["Expires"], first["Expires"], "its headers")


def sessions(r):
    one, other = Client(), Client()
    check(one.get("/basket?add=tea").json(), ["tea"], "a new session")
    check(other.get("/basket?add=milk").json(), ["milk"], "another visitor")
    check(one.get("/basket?add=cup").json(), ["tea", "cup"], "the same session")
    key = "site:1:django.contrib.sessions.cache" + one.cookies["sessionid"].value
    check(r.exists(key), 1, "the session's key")
    one.get("/leave")
    check(r.exists(key), 0, "the key after the session")
    check(one.get("/basket?add=new").json(), ["new"], "the next session")


def main():
    r = connect(PORT, db=1)
    values(r)
    pages()
    sessions(r)
    cache.clear()
    check(r.dbsize(), 0, "keys after clear")
    print("all is well")


if __name__ == "__main__":
    main()

"""Caches pages with Django, cacheops or dogpile.cache. See compare.py for the protocol."""

import os
import sys

library, port = sys.argv[1], int(sys.argv[2])
url = f"redis://127.0.0.1:{port}"
recomputed = 0


def render(page):
    global recomputed
    recomputed += 1
    return os.urandom(400 + page * 7919 % 1200)


def set_up_django(**options):
    import django
    from django.conf import settings

    settings.configure(**options)
    django.setup()


def with_django():
    set_up_django(CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url}})
    from django.core.cache import cache

    return lambda page: cache.get_or_set(f"page:{page}", lambda: render(page))


def with_cacheops():
    set_up_django(
        INSTALLED_APPS=["django.contrib.contenttypes", "cacheops"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        CACHEOPS_REDIS=url,
        CACHEOPS={"contenttypes.*": {"ops": "all", "timeout": 3600}},
    )
    from cacheops import cached_as
    from django.contrib.contenttypes.models import ContentType

    # Each page depends on one row, for which cacheops keeps a set of the keys to invalidate.
    return lambda page: cached_as(ContentType(pk=page))(render)(page)


def with_dogpile():
    from dogpile.cache import make_region

    region = make_region().configure("dogpile.cache.redis", arguments={"url": url})
    return lambda page: region.get_or_create(f"page:{page}", lambda: render(page))


fetch = {"django": with_django, "cacheops": with_cacheops, "dogpile": with_dogpile}[library]()
for line in sys.stdin:
    for word in line.split():
        fetch(int(word))
    print(recomputed, flush=True)

"""A Django project with the two queues that the tests use."""

QUEUES = ["default", "queue-1"]

INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_rq", "django_tasks", "django_tasks_rq"]
RQ_QUEUES = {name: {"HOST": "localhost", "PORT": 6379} for name in QUEUES}
SECRET_KEY = "test"
TASKS = {"default": {"BACKEND": "django_tasks_rq.RQBackend", "QUEUES": QUEUES}}

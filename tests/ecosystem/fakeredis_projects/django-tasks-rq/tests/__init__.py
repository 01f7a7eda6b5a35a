"""What the tests of django-tasks-rq import, but its source distribution lacks. These files are our own."""

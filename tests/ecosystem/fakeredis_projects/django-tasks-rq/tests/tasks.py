"""Tasks with the names and results that the tests expect."""

from django_tasks import task


@task()
def noop_task(*_args, **_options):
    pass


@task()
async def noop_task_async(*_args, **_options):
    pass


@task()
def calculate_meaning_of_life():
    return 42


@task()
def failing_task_value_error():
    raise ValueError("This task failed due to ValueError")


@task()
def failing_task_system_exit():
    raise SystemExit("This task failed due to SystemExit")


@task()
def complex_exception():
    raise ValueError(ValueError("This task failed"))


@task()
def complex_return_value():
    return (letter for letter in "no generator can be pickled")


@task(takes_context=True)
def get_task_id(context):
    return context.task_result.id


@task(takes_context=True)
def test_context(context, expected_attempt):
    assert context.attempt == expected_attempt

"""A Django project with CSRF protection and a SQLite database in memory."""

from collections.abc import Callable
from typing import Any

import django
from django.conf import settings
from django.test import Client
from django.urls import URLPattern, clear_url_caches, path

from horolog import Call
from horolog.django import receiver

SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

settings.configure(
    ALLOWED_HOSTS=["testserver"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    # Query logging formats the statement, which fails with any placeholder but `%s`.
    DEBUG=True,
    MIDDLEWARE=["django.middleware.csrf.CsrfViewMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
)
django.setup()

urlpatterns: list[URLPattern] = []


def with_django(handler: Callable[[Call], Any], fence: Any = True) -> Callable[[str, dict[str, str]], Any]:
    urlpatterns[:] = [path("<tenant>/hook", receiver(SECRET, fence=fence)(handler))]
    clear_url_caches()
    client = Client(enforce_csrf_checks=True)
    return lambda body, headers: client.post("/eu/hook", body, content_type="application/json", headers=headers)

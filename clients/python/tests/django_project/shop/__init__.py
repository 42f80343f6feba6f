"""A Django project with one app. test_django.py runs it."""

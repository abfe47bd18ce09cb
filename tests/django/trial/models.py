"""The model of the table `samples`, which conftest.py creates."""

from django.db import models


class Sample(models.Model):
    name: models.TextField[str, str] = models.TextField()

    class Meta:
        app_label = "trial"
        db_table = "samples"

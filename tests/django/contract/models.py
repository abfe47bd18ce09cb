"""One of each kind of relation."""

from typing import Any

from django.contrib.contenttypes.fields import GenericForeignKey, GenericRelation
from django.contrib.contenttypes.models import ContentType
from django.db import models


class Tag(models.Model):
    name: models.TextField[str, str] = models.TextField()


class Remark(models.Model):
    text: models.TextField[str, str] = models.TextField()
    kind: models.ForeignKey[ContentType, ContentType] = models.ForeignKey(ContentType, models.CASCADE)
    about: models.BigIntegerField[int, int] = models.BigIntegerField()
    subject = GenericForeignKey("kind", "about")


class Thing(models.Model):
    name: models.TextField[str, str] = models.TextField()
    tags: models.ManyToManyField[Tag, models.Model] = models.ManyToManyField(Tag)
    remarks = GenericRelation(Remark, "about", "kind")
    parts: Any  # the reverse relation of Part.thing


class Part(models.Model):
    name: models.TextField[str, str] = models.TextField()
    thing: models.ForeignKey[Thing, Thing] = models.ForeignKey(Thing, models.CASCADE, related_name="parts")

"""Creates pages, a document and a superuser's session; prints the values that the test needs."""

import django

django.setup()

from django.core.files.base import ContentFile
from home.models import HomePage
from superuser import logged_in
from wagtail.documents.models import Document

home = HomePage.objects.get()
for path in ("about", "about/team", "news", "news/first"):
    *above, slug = path.split("/")
    parent = HomePage.objects.get(slug=above[0]) if above else home
    parent.add_child(instance=HomePage(title=f"The page {slug}", slug=slug))
Document.objects.create(title="notes", file=ContentFile(b"some notes", name="notes.txt"))

print(f"session={logged_in('editor')}\nhome={home.pk}")

"""Creates a book in a category and a superuser's session; prints the values that the test needs."""

import django

django.setup()

from oscar.apps.catalogue.categories import create_from_breadcrumbs
from oscar.apps.catalogue.models import Product, ProductCategory, ProductClass
from PIL import Image
from superuser import logged_in

books = create_from_breadcrumbs("Books")
book = Product.objects.create(
    title="A book", slug="a-book", product_class=ProductClass.objects.create(name="Book", track_stock=False)
)
ProductCategory.objects.create(product=book, category=books)
Image.new("RGB", (440, 400)).save("image_not_found.jpg")

print(f"session={logged_in('seller')}")

"""A Django project with one view for each feature of haop.django. Responses are JSON that names the node."""

"""Uses the client that openapi-python-client has generated."""

import os

from generated import AuthenticatedClient
from generated.api.catalog import get_site, put_site
from generated.models import Code, CreateSite, Failure, Site

client = AuthenticatedClient(os.environ["API_URL"], token=os.environ["API_KEY"], httpx_args={"trust_env": False})
created = put_site.sync("real", client=client, body=CreateSite(name="Python")).data
site = get_site.sync(created.site_id, client=client).data
assert isinstance(site, Site) and site.name == "Python", site
missing = get_site.sync(9999, client=client)
assert isinstance(missing, Failure) and missing.code == Code.NOT_FOUND, missing

"""Tests Azure Blob Storage and Google Cloud Storage as sources and deep stores."""

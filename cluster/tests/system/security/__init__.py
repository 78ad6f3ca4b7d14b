"""TLS, login and permissions."""

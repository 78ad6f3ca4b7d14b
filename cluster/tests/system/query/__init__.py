"""SQL, functions, indexes, joins and memory limits."""

"""Loading files, and changing the segments that hold them."""

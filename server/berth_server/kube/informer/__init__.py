"""List and watch of one resource."""

"""Plays pages of docs/recipes as written. To add one, write a `Recipe` and list it in table.py."""

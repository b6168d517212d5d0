"""`berth top`: shows the cluster on a live screen.

- `command`: makes the calls, and reads the keyboard.
- `dashboard`: lays out the screen.
"""

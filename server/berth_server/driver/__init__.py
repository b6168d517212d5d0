"""The scheduling loop, which pops keys from the queue and places them. It uses the server only through `ports`."""

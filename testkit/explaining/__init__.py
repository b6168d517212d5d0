"""Support for the tests of Explain and `berth why`: objects in trouble, and ways to ask about these objects."""

"""How long the Workflows of the played kruntimes wait under Berth, and with their workspaces left to the hash."""

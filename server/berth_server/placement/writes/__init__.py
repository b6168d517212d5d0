"""The only way from the scheduler to the API server: requests, their dispatcher, and the retries of status."""

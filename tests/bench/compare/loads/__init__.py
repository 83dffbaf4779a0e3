"""Load generators. Each warms its target up, meters the load, and checks the responses."""

"""One module for each benchmark. `run.py` says what a module must have."""

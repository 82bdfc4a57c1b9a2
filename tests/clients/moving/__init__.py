"""The parts of moving_in.py."""

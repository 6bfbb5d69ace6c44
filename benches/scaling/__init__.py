"""The parts of `benches.scale_out`."""

"""The parts of `benches.sick_node`."""

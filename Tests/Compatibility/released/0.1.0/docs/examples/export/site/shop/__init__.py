"""The shop that the export works against. It knows nothing of the fleet."""

#if !Subsystems
#error(
    """
    GAIAFleetSubsystems needs a trait. Add "Subsystems" to the traits of gaia-fleet in your Package.swift: \
    .package(url: ..., traits: ["Subsystems"])
    """)
#endif

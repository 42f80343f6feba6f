#if !Monitoring
#error(
    """
    GAIAFleetMonitoring needs a trait. Add "Monitoring" to the traits of gaia-fleet in your Package.swift: \
    .package(url: ..., traits: ["Monitoring"])
    """)
#endif

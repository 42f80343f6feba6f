#if !Programs
#error(
    """
    gaia and gaia-lab need a trait. Add "Programs" to the traits of gaia-fleet in your Package.swift: \
    .package(url: ..., traits: ["Programs"])
    """)
#endif

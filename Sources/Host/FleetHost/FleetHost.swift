/// # FleetHost
///
/// What a feature plugs into. A feature is one capability beside the engine, with everything that it needs in one folder. The
/// commands of `gaia` ask the ``Features`` that are turned on for their parts, and know none of them by name.
///
/// ```
///               ┌─ schema, topology ──▶ gaia migrate, gaia topology
///               ├─ subsystems ────────▶ gaia worker
///  Feature ─────┼─ duties ────────────▶ gaia dispatcher
///               ├─ web, pages ────────▶ gaia web
///               └─ commands, settings ▶ gaia
/// ```
///
/// To write a command, use ``SettingsOptions``, ``OutputFormat`` and ``Terminal``. To fail, throw a `ProcessFailure`. What a command asks
/// of the fleet is in `FleetOperations`.
///
/// | folder | what it has |
/// |---|---|
/// | `Features` | the protocol ``Feature``, the parts that a feature can add, such as a ``Demo``, and the list of a program's features |
/// | `Commands` | what each command needs: options, settings, connections and the terminal |
/// | `Process` | what runs in a worker, a dispatcher or `gaia web` besides its own work |
enum FleetHost {}

/// The job types and subsystems that the fleet can run: the built-in ones, and those that workers have registered in the ledger.
///
/// Producers use it to reject jobs that no worker would run. `gaia.enqueue(…)` in SQL applies the same rules.
///
/// A subsystem is known as soon as its queues are declared. Its types are known when a worker with their handlers has started.
/// Until then, the subsystem accepts jobs of any type.
package struct KnownTypes: Sendable, Equatable {
    package let subsystems: Set<String>
    package let types: Set<String>
    /// The subsystems in the mode `fair`.
    package let fairSubsystems: Set<String>
    /// Subsystems with at least one known type.
    private let described: Set<String>

    package init(
        subsystems: some Sequence<String> = [], types: some Sequence<String> = [], fairSubsystems: Set<String> = []
    ) {
        self.fairSubsystems = fairSubsystems
        self.types = Set(types)
        described = Set(self.types.map { String($0.prefix { $0 != "." }) })
        self.subsystems = described.union(subsystems)
    }

    /// Whether jobs of this type are accepted.
    package func accepts(_ type: JobType) -> Bool {
        types.contains(type.name) || (subsystems.contains(type.subsystem) && !described.contains(type.subsystem))
    }

    /// Why jobs of this type are rejected, with a suggestion for a misspelt type. Nil if they are accepted.
    ///
    /// - Parameter suggests: whether to look for a suggestion. This takes a few microseconds per known type.
    package func refusal(of type: JobType, suggests: Bool = true) -> UnknownJobType? {
        if accepts(type) { return nil }
        return UnknownJobType(
            type: type, isSubsystemKnown: subsystems.contains(type.subsystem),
            closest: suggests ? closest(to: type.name) : nil)
    }

    /// The known type with the most similar name. Nil if none is similar.
    package func closest(to name: String) -> String? { types.closest(to: name) }
}

/// No worker would run jobs of this type.
package struct UnknownJobType: Error, Sendable, Equatable, CustomStringConvertible {
    package let type: JobType
    /// False if the whole subsystem is unknown.
    package let isSubsystemKnown: Bool
    /// A known type with a similar name.
    package let closest: String?

    package init(type: JobType, isSubsystemKnown: Bool = false, closest: String? = nil) {
        (self.type, self.isSubsystemKnown, self.closest) = (type, isSubsystemKnown, closest)
    }

    package var description: String {
        let cause =
            isSubsystemKnown
            ? "no worker has a handler for '\(type)'"
            : "no queue takes '\(type)': there is no subsystem '\(type.subsystem)'"
        if let closest { return "\(cause). Did you mean \(closest)?" }
        return isSubsystemKnown
            ? "\(cause). 'gaia types' lists the known types; a new type is known once a worker that has its handler has started"
            : "\(cause). Start a worker that serves it, or add it now for workers in other languages: "
                + "\(shell: "gaia subsystem add \(type.subsystem) --pull")"
    }
}

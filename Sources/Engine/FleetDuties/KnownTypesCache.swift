import FleetModel
import FleetStore
import Synchronization

/// A cache of the job types that the fleet knows, so that enqueue requests do not need a query each.
package final class KnownTypesCache: Sendable {
    private let ledger: any LedgerReader
    private let state = Mutex<(types: KnownTypes, readAt: ContinuousClock.Instant)?>(nil)
    private let checking: Mutex<(check: JobCheck, readAt: ContinuousClock.Instant?)>
    private let marked = Mutex<[JobType: Marked]>([:])
    private let knownRoots = Mutex<(roots: [RootRecord], until: ContinuousClock.Instant)>(([], .now))

    private struct Marked {
        let schemas: Set<ExactText>
        let marks: PayloadMarks
        let readAt = ContinuousClock.now
    }

    /// How long a removed type can still be accepted.
    package static let lifetime: Duration = .seconds(10)
    /// The lifetime for jobs of a subsystem without known types, whose first worker can register them at any moment.
    private static let lifetimeWithoutTypes: Duration = .milliseconds(200)
    /// How long after the start of a new release its marks can still be missed, and the same for a change of a root.
    private static let lifetimeOfMarks: Duration = .seconds(1)

    package init(ledger: any LedgerReader, check: JobCheck) {
        self.ledger = ledger
        checking = Mutex((check, nil))
    }

    /// For each job, why it is refused, or nil. It uses the schemas as they were last read.
    package func refusals(of documents: [JobDocument]) async -> [String?] {
        let check = checking.withLock { $0.check }
        // Without the database, any release may run by now, so the worker decides: the schema `true` allows everything.
        return await check.refusals(of: documents, roots: roots) {
            (try? await ledger.releases(of: $0)) ?? [TypeRelease(schema: "true")]
        }
    }

    private func roots() async -> [RootRecord] {
        let kept = knownRoots.withLock { $0 }
        if .now < kept.until { return kept.roots }
        // Jobs can be sent without the database. We then keep the roots that we know, and do not make each request wait for it.
        let read = try? await runDespiteCancellation(within: .seconds(2)) { try await self.ledger.roots() }
        knownRoots.withLock { $0 = (read ?? $0.roots, .now + (read == nil ? Self.lifetime : Self.lifetimeOfMarks)) }
        return read ?? kept.roots
    }

    package func add(_ definitions: [JobDefinition]) { checking.withLock { $0.check.add(definitions) } }

    /// The marks of these types, from this program and from all releases that run. No release can take away the marks of another.
    package func marks(of wanted: Set<JobType>) async throws -> KnownMarks {
        let types = try await types(for: wanted, toleratesAge: false)
        var known = KnownMarks()
        known.types = types
        for type in wanted {
            let own = checking.withLock { $0.check.ownSchema(of: type) }
            let isRegistered = types.types.contains(type.name)
            // Clients can invent any number of types, so we neither look those up nor keep them.
            guard isRegistered || own != nil else { continue }
            let kept = marked.withLock { $0[type] }
            if let kept, .now - kept.readAt < Self.lifetimeOfMarks {
                known.byType[type] = kept.marks
                continue
            }
            let registered = isRegistered ? try await ledger.schemas(of: type) : []
            let schemas = Set((registered + [own].compactMap(\.self)).map { ExactText($0) })
            let unchanged = kept?.schemas == schemas ? kept?.marks : nil
            let marks = try unchanged ?? PayloadMarks(schemas: schemas.map(\.text))
            marked.withLock { $0[type] = Marked(schemas: schemas, marks: marks) }
            known.byType[type] = marks
        }
        return known
    }

    /// The types as they were last read, however long ago.
    package var last: KnownTypes { state.withLock { $0?.types } ?? KnownTypes() }

    @discardableResult
    package func refresh(for wanted: Set<JobType> = []) async throws -> KnownTypes {
        let types = try await ledger.knownTypes(for: wanted)
        // Schemas are large, and each request with a misspelt type leads here.
        if types != last || checking.withLock({ $0.readAt.map { .now - $0 >= Self.lifetime } ?? true }) {
            let (records, definitions) = try await ledger.typeDetails()
            checking.withLock {
                $0.check.add(definitions)
                $0.check.follow(records)
                $0.readAt = .now
            }
        }
        state.withLock { $0 = (types, .now) }
        return types
    }

    /// The known types, recent enough to check these types and subsystems. If one of them is unknown, they are read again, since
    /// its worker may have just started.
    ///
    /// - Parameter toleratesAge: accept types from the cache however old it is, for requests that must work while the database is
    ///   unreachable.
    package func types(for wanted: some Collection<JobType>, subsystems: Set<String> = [], toleratesAge: Bool)
        async throws
        -> KnownTypes
    {
        if let (types, readAt) = state.withLock({ $0 }), wanted.allSatisfy(types.accepts),
            subsystems.isSubset(of: types.subsystems)
        {
            let lifetime =
                wanted.allSatisfy { types.types.contains($0.name) } ? Self.lifetime : Self.lifetimeWithoutTypes
            if toleratesAge || .now - readAt < lifetime { return types }
        }
        return try await refresh(for: Set(wanted))
    }
}

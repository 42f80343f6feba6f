import FleetConfiguration
import FleetStore
import Logging
import ServiceLifecycle

/// Logs a warning when the process is ready, if features are off whose schemas are in the database. That is the only sign that other
/// processes may have another list.
///
/// List it before the service that owns the store, so that it stops later. If the database hangs, a statement ends only when its pool
/// closes.
package struct FeaturesOffWarning: Service {
    private let off: [any Feature]
    private let store: FleetStore
    private let logger: Logger
    private let ready = AsyncStream<Void>.makeStream(bufferingPolicy: .bufferingNewest(1))

    package init(_ settings: FleetConfiguration, _ store: FleetStore, _ start: ProcessStart) {
        (off, self.store, logger) = (settings.features.off, store, settings.logger)
        start.whenReady { [ready] _ in ready.continuation.yield() }
    }

    package func run() async {
        await withGracefulShutdownHandler {
            for await _ in ready.stream {
                do { try await warn() } catch {
                    logger.warning("cannot check whether features that are off have tables in the database: \(error)")
                }
            }
        } onGracefulShutdown: {
            ready.continuation.finish()
        }
    }

    private func warn() async throws {
        var names: [String] = []
        for feature in off {
            guard let schema = feature.schema else { continue }
            if try await !store.schemaStatus([schema]).needsMigration { names.append(feature.name) }
        }
        if names.isEmpty { return }
        let list = names.joined(separator: ", ")
        logger.warning(
            """
            features.off lists features whose tables are in the database: \(list). This process runs none of their routes or \
            periodic tasks. If other processes have them on, jobs can get stuck: use the same list everywhere
            """)
    }
}

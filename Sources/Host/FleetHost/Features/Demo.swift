import ArgumentParser
import FleetModel
import FleetStore

/// A subcommand of `gaia-lab demo` that shows a feature. It gets a running fleet, and is cancelled by Ctrl-C.
package protocol Demo: ParsableArguments, Sendable {
    static var configuration: CommandConfiguration { get }

    func run(in fleet: DemoFleet) async throws
}

/// Private servers with a dispatcher, a worker and `gaia web`.
package struct DemoFleet: Sendable {
    package let store: FleetStore
    /// The port of `gaia web` on 127.0.0.1.
    package let port: Int
    /// Publishes a job. Throws if a process of the fleet has ended.
    package let enqueue: @Sendable (Job) async throws -> Void

    package init(store: FleetStore, port: Int, enqueue: @escaping @Sendable (Job) async throws -> Void) {
        (self.store, self.port, self.enqueue) = (store, port, enqueue)
    }
}

import FleetModel
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes

package struct ListRoots: FleetOperation {
    package struct Answer: Codable, Sendable { package let roots: [Entry] }

    package struct Entry: Codable, Sendable {
        package let name: String
        package let identity: String?
        package let location: String
        package let unsupported: [String]
        package let since: String
        package let workers: [RootWorkers]
    }

    package static let endpoint = Endpoint(
        .get, "/v1/roots", needs: .grant(.view), .admin, "List the roots of the fleet, and which workers have them.",
        notes: [
            "roots.identity": "Absent if the root is local, or if no worker has found an identity in it.",
            "roots.unsupported": "What its storage cannot do: `append`, `mode`.",
            "roots.workers": "The live workers, grouped by what they report.",
        ])

    package init() {}

    package func run(in context: OperationContext) async throws -> Answer {
        let workers = Dictionary(grouping: try await context.store.rootWorkers(), by: \.root)
        return Answer(
            roots: try await context.store.roots().map {
                Entry(
                    name: $0.name, identity: $0.identity, location: $0.location, unsupported: $0.unsupported,
                    since: $0.since, workers: workers[$0.name] ?? [])
            })
    }
}

/// Changes the recorded identity of a root.
package struct SetRoot: ChangingOperation {
    package static let endpoint = Endpoint(
        .put, "/v1/roots/{name}", needs: .grant(.operate), .admin,
        "Make the directory or bucket of a running worker the fleet's root. Workers that have another one leave its jobs to the others.",
        members: [
            "name": .rootName,
            "worker":
                "The name of that worker. You can omit it if all workers that can read the root have the same one.",
        ], errors: [404, 409])
    let name: String
    let worker: String?

    package init(_ name: String, worker: String?) { (self.name, self.worker) = (name, worker) }

    package var change: Change { Change("set root", on: name) }

    package func run(in context: OperationContext) async throws -> ChangeSummary {
        let groups = try await context.workers(ofRoot: name).filter { $0.state != .unreadable }
        if worker == nil, groups.count > 1 {
            throw Problem(
                .conflict,
                "the workers have the root '\(name)' in different ways; choose one with --worker, from: gaia root list"
            )
        }
        guard let chosen = worker ?? groups.first?.names.first, !chosen.utf8.contains(0),
            let location = try await context.store.setRoot(name, asOn: chosen)
        else {
            let which = worker.map { " with the name '\($0.prefix(200))'" } ?? ""
            throw Problem(
                .conflict, "no live worker\(which) can read a root '\(name)'; start one, or see: gaia root list")
        }
        return ChangeSummary("The root \(name) is now \(location), as on \(chosen).")
    }
}

package struct RemoveRoot: ChangingOperation {
    package static let endpoint = Endpoint(
        .delete, "/v1/roots/{name}", needs: .grant(.operate), .admin,
        "Forget a root that no worker has any more. Its files stay. Its jobs no longer wait for a worker, and are discarded.",
        members: ["name": .rootName], errors: [404, 409])
    let name: String

    package init(_ name: String) { self.name = name }

    package var change: Change { Change("remove root", on: name) }

    package func run(in context: OperationContext) async throws -> ChangeSummary {
        let groups = try await context.workers(ofRoot: name)
        // Such a worker would record it again.
        guard groups.isEmpty else {
            throw Problem(
                .conflict,
                "the root '\(name)' is still in file.roots of \(groups.workers); remove it there first, or to change it: "
                    + "\(shell: "gaia root set \(name)")")
        }
        _ = try await context.store.removeRoot(name)
        return ChangeSummary("The root \(name) was removed.")
    }
}

extension OperationContext {
    /// The live workers that have a root in their settings.
    fileprivate func workers(ofRoot name: String) async throws -> [RootWorkers] {
        guard try await store.roots().contains(where: { $0.name == name }) else {
            throw Problem(.notFound, "the fleet has no root '\(name.prefix(200))'; to see all: gaia root list")
        }
        return try await store.rootWorkers().filter { $0.root == name && $0.state != .absent }
    }
}

extension JSONSchema {
    fileprivate static let rootName = JSONSchema.string("The name of the root, such as `data`.", length: 1...200)
}

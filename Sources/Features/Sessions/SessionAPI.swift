import FleetModel
import FleetStore
import FleetWeb
import Foundation
import HTTPTypes
import Hummingbird
import PostgresClient
import PullWorkersFeature

/// `GET /v1/sessions`: lets a session see what the others do, and which tasks are left.
struct SessionAPI: WebPart {
    let store: FleetStore

    var openAPI: String? { EmbeddedText.openapi_json }

    var routes: [RouteGroup] {
        let list = Route(.get, needs: .scoped("work")) { call in
            try Self.requireSession(call.caller)
            let sessions = try await retryingOnce { try await store.sessions(of: "session") }
            return .json(.ok, Array(try JSONEncoder().encode(["sessions": sessions])))
        }
        let tasks = Route(.get, "tasks", needs: .scoped("work")) { call in
            try Self.requireSession(call.caller)
            let rows = try await retryingOnce {
                try await store.pool.execute(SQL.taskCounts, [.int64(Int64(TaskCounts.countMax))])
            }
            return .json(.ok, Array(try rows.only().get(0, as: String.self).utf8))
        }
        return [RouteGroup("/v1/sessions", isCrossOrigin: true, [list, tasks])]
    }

    /// A grant for one name is enough.
    private static func requireSession(_ caller: Caller) throws {
        let subsystem = SessionTask.type.subsystem
        if !caller.scopes(of: "work").contains(where: { $0.hasPrefix("\(subsystem)@") }) {
            try caller.require(Grant("work", subsystem))
        }
    }
}

import FleetModel
import FleetStore
import FleetWeb
import Foundation
import HTTPTypes
import Hummingbird
import PullWorkersFeature

/// `GET /v1/sessions`: lets a session see what the others do.
struct SessionAPI: WebPart {
    let store: FleetStore

    var openAPI: String? { EmbeddedText.openapi_json }

    var routes: [RouteGroup] {
        let list = Route(.get, needs: .scoped("work")) { call in
            // A grant for one name is enough.
            let subsystem = SessionTask.type.subsystem
            if !call.caller.scopes(of: "work").contains(where: { $0.hasPrefix("\(subsystem)@") }) {
                try call.caller.require(Grant("work", subsystem))
            }
            let sessions = try await retryingOnce { try await store.sessions(of: "session") }
            return .json(.ok, Array(try JSONEncoder().encode(["sessions": sessions])))
        }
        return [RouteGroup("/v1/sessions", isCrossOrigin: true, [list])]
    }
}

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
        [
            RouteGroup(
                "/v1/sessions", credential: .accessToken, isCrossOrigin: true, [Route(.get) { try await list($0) }])
        ]
    }

    private func list(_ call: HTTPCall) async throws -> Response {
        guard call.accessToken?.subsystems.contains(SessionTask.type.subsystem) == true else {
            throw Problem(
                PullRefusal(.forbidden, "only an access token for the subsystem session can list the sessions"))
        }
        let sessions = try await retryingOnce { try await store.sessions(onlyTasks: true) }
        return .json(.ok, Array(try JSONEncoder().encode(["sessions": sessions])))
    }
}

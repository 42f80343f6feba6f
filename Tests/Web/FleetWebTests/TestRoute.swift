import FleetModel
import FleetWeb
import HTTPTypes
import Hummingbird

extension Route {
    /// A route whose description does not matter.
    init(
        _ method: HTTPRequest.Method, _ path: String = "", needs: Need, query: [String] = [],
        answer: @escaping @Sendable (HTTPCall) async throws -> Response
    ) {
        let members = APIMembers(query.map { (name: $0, schema: JSONSchema.string()) })
        let about = RouteDescription("test", APITag("test", "Tests."), "A test.", query: members)
        self.init(method, path, needs: needs, about: about, answer: answer)
    }
}

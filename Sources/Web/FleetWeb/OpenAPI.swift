import FleetModel
import HTTPTypes

/// One method on one path, and who can use it.
package struct RouteSummary: Sendable {
    package let method: String
    /// With placeholders, such as `/v1/notes/{id}`.
    package let path: String
    package let needs: Need
}

extension RouteGroup {
    var summaries: [RouteSummary] {
        routes.map { route in
            let path = "/" + "\(prefix)/\(route.path)".split(separator: "/").joined(separator: "/")
            return RouteSummary(method: route.methods[0].rawValue, path: path, needs: route.needs)
        }
    }
}

/// Creates `/openapi.json`.
enum OpenAPI {
    /// Merges the documents of the parts. Each operation gets `x-grants` from its route, and the errors that tokens cause.
    static func document(_ parts: [any WebPart], _ kinds: GrantKinds) throws -> RawJSON {
        let whole = try parts.compactMap(\.openAPI).reduce(RawJSON(EmbeddedText.openapi_json)) {
            merged($0, try RawJSON($1))
        }
        guard let paths = whole["paths"]?.members else { return whole }
        let routes = parts.flatMap(\.routes).flatMap(\.summaries).filter { $0.needs != .anyone }
        let described = paths.map { path, item in
            let operations = routes.filter { $0.path == path }.compactMap { route -> (String, RawJSON)? in
                let method = route.method.lowercased()
                return item[method].map { (method, access(route.needs.names(kinds), missingIn: $0)) }
            }
            return (path, object(operations))
        }
        return merged(whole, object([("paths", object(described))]))
    }

    private static func access(_ grants: [String], missingIn operation: RawJSON) -> RawJSON {
        let errors = [("401", "Unauthorized"), ("403", "Forbidden"), ("429", "TooMany"), ("503", "Unavailable")]
        let responses = errors.filter { operation["responses"]?[$0.0] == nil }.map {
            ($0, RawJSON(unchecked: ##"{"$ref":"#/components/responses/\##($1)"}"##))
        }
        let names = RawJSON(unchecked: JSONValue.array(grants.map { .string($0) }).text())
        return object([("x-grants", names), ("responses", object(responses))])
    }

    private static func object(_ members: [(String, RawJSON)]) -> RawJSON {
        var json = JSONWriter()
        json.beginObject()
        for (name, value) in members { json.member(named: name, json: value.text) }
        json.endObject()
        return RawJSON(unchecked: json.text)
    }

    /// Joins arrays, and objects member by member. Numbers keep their spelling and members their order.
    private static func merged(_ left: RawJSON, _ right: RawJSON) -> RawJSON {
        if let first = left.elements, let second = right.elements {
            return RawJSON(unchecked: "[\((first + second).map(\.text).joined(separator: ","))]")
        }
        guard let first = left.members, let second = right.members else { return right }
        let added = Dictionary(second.map { ($0.name, $0.value) }) { $1 }
        let kept = first.map { name, value in (name, added[name].map { merged(value, $0) } ?? value) }
        return object(
            kept + second.filter { new in !first.contains { $0.name == new.name } }.map { ($0.name, $0.value) })
    }
}

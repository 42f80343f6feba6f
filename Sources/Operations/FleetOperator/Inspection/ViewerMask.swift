import FleetModel
import FleetStore
import JSONText

/// Reduces a JSON document to its names and shapes, for people who can see a job without the grant `read`.
///
/// Each string, number and boolean becomes `"(hidden)"`, unless a schema shows it: see `JSONSchema.showing`. What is stored does not
/// change.
package struct ViewerMask: Sendable {
    package static let hidden = "(hidden)"
    /// Shows no value.
    package static let shapes = ViewerMask(isVisible: false)

    /// It also holds for the parts that have no mask of their own.
    private var isVisible: Bool
    private var members: [ExactText: ViewerMask] = [:]
    /// By the kind of a container: the mask of its elements, or of the members that are not in `members`.
    private var others: [JSONKind: ViewerMask] = [:]

    private init(isVisible: Bool) { self.isVisible = isVisible }

    /// Shows all but one member. For documents that the fleet has written itself.
    package init(hiding path: [String]) {
        isVisible = !path.isEmpty
        if let name = path.first { members[ExactText(name)] = ViewerMask(hiding: Array(path.dropFirst())) }
    }

    /// In doubt a value is hidden. So we follow no `$ref`, and of a union only one whose other branch is null.
    package init(schema: JSONValue?) {
        self.init(isVisible: schema?[JSONSchema.visibleKeyword] == .bool(true))
        guard let schema, !isVisible else { return }
        let branches = schema["anyOf"]?.array?.filter { $0["type"] != .string("null") } ?? []
        if branches.count == 1 {
            self = ViewerMask(schema: branches[0])
            return
        }
        for (name, member) in schema["properties"]?.members ?? [:] {
            members[ExactText(name)] = ViewerMask(schema: member)
        }
        if schema["prefixItems"] == nil { others[.array] = schema["items"].map { ViewerMask(schema: $0) } }
        if schema["patternProperties"] == nil {
            others[.object] = schema["additionalProperties"].map { ViewerMask(schema: $0) }
        }
    }

    /// Of a text that is cut or is not JSON, it returns only the valid start, followed by an ellipsis.
    package func json(_ json: String) -> String {
        var (scanner, text) = (JSONScanner(Sink(next: self), depthMax: .max), json)
        let isValid = try? text.withUTF8 { bytes in
            _ = try scanner.feed(bytes)
            try scanner.finish()
            return true
        }
        let output = String(decoding: scanner.sink.output, as: UTF8.self)
        return isValid == true ? output : output.isEmpty ? Self.hidden : output + "…"
    }

    private func mask(of name: String?, in container: JSONKind) -> ViewerMask {
        name.flatMap { members[ExactText($0)] } ?? others[container] ?? ViewerMask(isVisible: isVisible)
    }

    private struct Sink: JSONSink {
        struct Failure: Error {}

        /// The mask of the value that comes next, or is being read.
        var next: ViewerMask
        var output: [UInt8] = []
        var open: [(kind: JSONKind, mask: ViewerMask)] = []
        /// The name, string, number or word that is being read.
        var token: [UInt8]?

        var wantsText: Bool { true }
        var isSatisfied: Bool { false }
        static func failure(_ flaw: JSONFlaw) -> Failure { Failure() }

        mutating func text(_ bytes: UnsafeBufferPointer<UInt8>) throws(Failure) { token? += bytes }
        mutating func beginKey() { token = [] }

        mutating func endKey() {
            guard let key = token.take(), let object = open.last else { return }
            separate()
            output += key + ":".utf8
            next = object.mask.mask(of: String(decoding: JSONString.units(of: key[...]), as: UTF16.self), in: .object)
        }

        mutating func beginValue(_ kind: JSONKind) {
            if let array = open.last, array.kind == .array {
                separate()
                next = array.mask.mask(of: nil, in: .array)
            }
            guard kind == .object || kind == .array else { return token = [] }
            open.append((kind, next))
            output += (kind == .object ? "{" : "[").utf8
        }

        mutating func endValue(_ kind: JSONKind) throws(Failure) {
            if let token = token.take() {
                output += next.isVisible || token.elementsEqual("null".utf8) ? token : Array("\"\(hidden)\"".utf8)
            } else {
                open.removeLast()
                output += (kind == .object ? "}" : "]").utf8
            }
        }

        private mutating func separate() {
            if output.last != UInt8(ascii: "{"), output.last != UInt8(ascii: "[") { output += ",".utf8 }
        }
    }
}

/// What viewers see of the jobs of one type.
package struct TypeMasks: Sendable {
    package let payload, output: ViewerMask

    /// - Parameter schema: the type's JSON Schema as a document. Without one, no value is shown.
    package init(schema: String? = nil) {
        // `try?`: a schema that cannot be read shows nothing.
        let document = schema.flatMap { try? JSONValue(Array($0.utf8)) }
        (payload, output) = (ViewerMask(schema: document), ViewerMask(schema: document?["$defs"]?["output"]))
    }
}

extension FleetStore {
    /// The masks of those types that the caller sees only as a viewer, by name. The latest schema of each counts.
    package func masks(of types: [String], for access: JobAccess) async throws -> [String: TypeMasks] {
        let masked = Set(types).filter { access.level(of: $0) == .masked }
        if masked.isEmpty { return [:] }
        return try await schemaHistory(of: Array(masked)).mapValues { TypeMasks(schema: $0.first) }
    }
}

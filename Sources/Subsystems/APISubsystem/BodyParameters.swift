import FleetModel
import FoundationEssentials
import Outbound
import SubsystemKit
import TextEncodings

/// One part of a multipart form. It has `value`, `base64` or `file`.
package struct FormPart: Codable, Sendable {
    package var name: String
    package var value: String?
    package var base64: String?
    /// As `root:path`.
    package var file: String?
    /// With it, a server treats the part as a file. For `file`, the last name of the path when absent.
    package var filename: String?
    /// `application/octet-stream` when absent, if the part has a filename.
    package var contentType: String?

    enum CodingKeys: String, CodingKey {
        case name, value, base64, file, filename
        case contentType = "content_type"
    }

    static let partsMax = 1_000
    /// Each is open during the whole call.
    static let filesMax = 100

    static let schema = JSONSchema.object(
        [
            "name": .string(description: "the name of the field; several parts can have the same"),
            "value": .string(description: "the content as text"),
            "base64": .string(description: "the content as bytes, in place of value"),
            "file": .string(
                description: "the content from a file, as root:path, in place of value",
                format: JSONSchema.Mark.readPath.rawValue),
            "filename": .string(
                description: "marks the part as a file; for file, the last name of its path when absent"),
            "content_type": .string(description: "application/octet-stream when absent, if the part has a filename"),
        ], required: ["name"], additional: false)

    package init(
        name: String, value: String? = nil, base64: String? = nil, file: String? = nil, filename: String? = nil,
        contentType: String? = nil
    ) {
        self.name = name
        self.value = value
        self.base64 = base64
        self.file = file
        self.filename = filename
        self.contentType = contentType
    }

    /// The bytes of `value` or `base64`.
    func content(at place: String = "multipart") throws(InvalidParameters) -> [UInt8] {
        if let bytes = try [UInt8](base64: base64, "\(place).base64") { return bytes }
        return try [UInt8](value ?? "", "\(place).value", as: contentType)
    }

    /// - Parameter place: where the part is in the payload.
    fileprivate func validate(at place: String) throws(InvalidParameters) {
        guard [value, base64, file].count(where: { $0 != nil }) == 1 else {
            throw InvalidParameters("'\(place)' must have exactly one of 'value', 'base64' and 'file'")
        }
        _ = try content(at: place)
        try ParameterCheck.path(file, "\(place).file")
        // Servers drop a part with an empty name, and take one with an empty filename for a file that was not chosen.
        for (member, text) in [("name", Optional(name)), ("filename", filename), ("content_type", contentType)] {
            guard let text, text.isEmpty || text.utf8.contains(where: { $0 < 0x20 || $0 == 0x7F }) else { continue }
            throw InvalidParameters("'\(place).\(member)' must not be empty, or have a control character")
        }
    }
}

extension RequestParameters {
    /// The job's own header `Content-Type`.
    var contentType: String? { headers?.values(ofHeader: "Content-Type").first }

    func validateBody() throws(InvalidParameters) {
        let members = [
            ("body", body != nil), ("body_base64", bodyBase64 != nil), ("body_file", bodyFile != nil),
            ("json", json != nil), ("form", form != nil), ("multipart", multipart != nil),
        ].filter(\.1).map(\.0)
        guard let member = members.first else { return }
        if members.count > 1 {
            throw InvalidParameters("'\(member)' and '\(members[1])' are both set; give only one of them")
        }
        // Most servers ignore the body of a GET, and answer 200.
        guard let method else { throw InvalidParameters("'\(member)' needs a 'method', such as POST or PUT") }
        if method == "HEAD" { throw InvalidParameters("a HEAD request has no body; remove '\(member)'") }
        try ParameterCheck.path(bodyFile, "body_file")
        _ = try inlineBody()
        guard let multipart else { return }
        if multipart.isEmpty { throw InvalidParameters("'multipart' must have at least one part") }
        try ParameterCheck.size(multipart.count, "parts", "multipart", atMost: FormPart.partsMax)
        try ParameterCheck.size(multipart.count { $0.file != nil }, "files", "multipart", atMost: FormPart.filesMax)
        for (index, part) in multipart.enumerated() { try part.validate(at: "multipart[\(index)]") }
        if let type = contentType.map(ContentType.init), !type.media.hasPrefix("multipart/") || type["boundary"] != nil
        {
            throw InvalidParameters(
                "with 'multipart', a header Content-Type must begin with multipart/ and have no boundary; the worker adds that"
            )
        }
    }

    /// The bytes of `body`, `body_base64`, `json` or `form`.
    func inlineBody() throws(InvalidParameters) -> [UInt8]? {
        if let body { return try encoded(body, "body") }
        if let json { return try encoded(json.text, "json") }
        guard let form else { return try [UInt8](base64: bodyBase64, "body_base64") }
        var fields: [String] = []
        for (name, value) in form.pairs {
            fields.append("\(Self.escaped(try encoded(name, "form")))=\(Self.escaped(try encoded(value, "form")))")
        }
        return Array(fields.joined(separator: "&").utf8)
    }

    private func encoded(_ text: String, _ member: String) throws(InvalidParameters) -> [UInt8] {
        try [UInt8](text, member, as: contentType)
    }

    /// As ``FormEncoding``, for bytes in any charset.
    private static func escaped(_ bytes: [UInt8]) -> String {
        bytes.map {
            $0 < 0x80 ? FormEncoding.encoded(String(Unicode.Scalar($0))) : "%" + String($0, radix: 16, uppercase: true)
        }.joined()
    }
}

extension [UInt8] {
    /// A text in the charset that its `Content-Type` declares, because the server reads it in that one.
    fileprivate init(_ text: String, _ member: String, as type: String?) throws(InvalidParameters) {
        self.init(text.utf8)
        guard let label = type.flatMap({ ContentType($0)["charset"] }) else { return }
        guard let encoding = TextEncoding(named: label) else {
            if allSatisfy({ $0 < 0x80 }) { return }
            throw InvalidParameters(
                "the worker does not know the charset of the Content-Type of '\(member)'; send its bytes in Base64")
        }
        do throws(TextError) { self = try encoding.encode(text) } catch {
            throw InvalidParameters("'\(member)' does not fit the charset of its Content-Type: \(error)")
        }
    }

    /// Nil if the member is absent.
    init?(base64 text: String?, _ member: String) throws(InvalidParameters) {
        guard let text else { return nil }
        guard let data = Data(base64Encoded: text) else {
            throw InvalidParameters("'\(member)' is not valid Base64; use + and /, padding with =, and no line breaks")
        }
        self.init(data)
    }
}

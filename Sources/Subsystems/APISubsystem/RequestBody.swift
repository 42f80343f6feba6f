import CurlClient
import Digests
import FleetModel
import RootedFiles
import Roots

/// The body of a call, for one attempt.
///
/// Its files are opened once, and read each time that the body is needed: for a signature, after a redirect, or with a new token. So
/// all of these have the same version of each file.
struct RequestBody: Sendable {
    private enum Piece: Sendable {
        case bytes([UInt8])
        case file(FileSource)

        var length: Int64 {
            switch self {
            case .bytes(let bytes): Int64(bytes.count)
            case .file(let source): source.bytes
            }
        }
    }

    private var pieces: [Piece] = []
    /// The value of the header `Content-Type`.
    private(set) var type: String?

    private static let binaryType = "application/octet-stream"

    /// - Parameter roots: nil if the worker has none.
    init(_ parameters: RequestParameters, key: String, roots: Roots?, _ context: JobContext) async throws {
        func open(_ path: String) async throws -> FileSource {
            guard let roots else {
                throw JobFailure(
                    .permanent, code: "api.no-file-root", message: "this worker cannot read files; set file.roots")
            }
            return try await roots.files(for: context).open(try RootedPath(path))
        }
        type = parameters.contentType
        if let parts = parameters.multipart {
            var contents: [Piece] = []
            for part in parts {
                if let path = part.file {
                    contents.append(.file(try await open(path)))
                } else {
                    contents.append(.bytes(try part.content()))
                }
            }
            let boundary = Self.boundary(of: contents, key: key)
            for (part, content) in zip(parts, contents) {
                pieces += [.bytes(Self.head(of: part, content, boundary)), content, .bytes(Array("\r\n".utf8))]
            }
            pieces.append(.bytes(Array("--\(boundary)--\r\n".utf8)))
            type = "\(type ?? "multipart/form-data"); boundary=\(boundary)"
        } else if let path = parameters.bodyFile {
            pieces = [.file(try await open(path))]
            type = type ?? Self.binaryType
        } else if let bytes = try parameters.inlineBody() {
            pieces = [.bytes(bytes)]
            if parameters.json != nil { type = type ?? "application/json" }
            if parameters.form != nil { type = type ?? FormEncoding.type }
            if parameters.bodyBase64 != nil { type = type ?? Self.binaryType }
        }
    }

    /// Gives a request this body. One without files stays in memory, where a credential can add its field.
    func add(to request: inout CurlRequest) {
        var content: [UInt8] = []
        for piece in pieces {
            guard case .bytes(let bytes) = piece else {
                request.upload = upload
                return
            }
            content += bytes
        }
        request.body = pieces.isEmpty ? nil : content
    }

    private var upload: CurlUpload {
        CurlUpload(length: pieces.reduce(0) { $0 + $1.length }) { [pieces] send in
            for piece in pieces {
                switch piece {
                case .bytes(let bytes): try await send(bytes)
                case .file(let source): try await source.stream(nil, send)
                }
            }
        }
    }

    /// A text that no part contains.
    ///
    /// A server can compare a repeat with the first request of its idempotency key, so a random boundary would not do. It is a hash
    /// that changes with each part, so nobody can write it into a part.
    private static func boundary(of contents: [Piece], key: String) -> String {
        let versions = contents.map { content in
            switch content {
            case .bytes(let bytes): Digest.sha256(bytes)
            case .file(let source): source.status.version
            }
        }
        return "gaia-" + Digest.sha256(([key] + versions).joined(separator: "\n")).prefix(40)
    }

    /// What comes before the content of a part (RFC 7578). Names are written as browsers do it.
    private static func head(of part: FormPart, _ content: Piece, _ boundary: String) -> [UInt8] {
        func quoted(_ text: String) -> String {
            // The name of a file in a root can have line breaks.
            let escapes: [Unicode.Scalar: String] = ["\"": "%22", "\r": "%0D", "\n": "%0A"]
            return "\"" + text.unicodeScalars.map { escapes[$0] ?? String($0) }.joined() + "\""
        }
        var filename = part.filename
        if case .file(let source) = content { filename = filename ?? source.path.name }
        var head = "--\(boundary)\r\nContent-Disposition: form-data; name=\(quoted(part.name))"
        if let filename { head += "; filename=\(quoted(filename))" }
        if let type = part.contentType ?? filename.map({ _ in binaryType }) { head += "\r\nContent-Type: \(type)" }
        return Array("\(head)\r\n\r\n".utf8)
    }
}

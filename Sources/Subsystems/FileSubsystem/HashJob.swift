import Digests
import FleetModel
import RootedFiles

/// The parameters of `file.hash.v1`.
package struct HashParameters: FileJob {
    package static let type: JobType = "file.hash.v1"
    package static let outputSchema = JSONSchema.inferred(from: HashOutput.self)
    static let summary = "computes the checksum of a file"

    package var path: String
    /// `sha256` when absent.
    package var algorithm: Digest.Algorithm?
    /// The expected checksum, in hexadecimal digits. The job fails if the file has another one.
    package var expected: String?

    package static let schema = JSONSchema.object(
        [
            "path": FileParameters.pathSchema,
            "algorithm": .string(
                description: "sha256 when absent; md5, sha1 and crc32 detect accidental changes, not attacks",
                values: Digest.Algorithm.allCases.map(\.rawValue)),
            "expected": .string(description: "hexadecimal digits; the job fails if the file has another checksum"),
        ], required: ["path"], additional: false)

    package func validate() throws(InvalidParameters) {
        try FileParameters.path(path, "path")
        if let expected {
            let digits = (algorithm ?? .sha256).digits
            guard expected.utf8.count == digits, expected.allSatisfy({ $0.isASCII && $0.isHexDigit }) else {
                throw InvalidParameters("'expected' must be \(digits) hexadecimal digits")
            }
        }
    }
}

/// The output of `file.hash.v1`.
package struct HashOutput: Codable, Sendable {
    package let path: String
    package let algorithm: Digest.Algorithm
    /// Lower-case hexadecimal digits.
    package let digest: String
    package let bytes: Int64
}

extension HashParameters {
    /// The state between steps.
    struct Progress: ~Copyable, Sendable {
        var pieces: FilePieces
        var digest: Digest
        let before: FileStatus

        init(_ file: consuming RegularFile, _ algorithm: Digest.Algorithm) throws {
            let digest = try Digest(algorithm)
            before = try file.status()
            pieces = FilePieces(file)
            self.digest = digest
        }

        /// - Returns: whether the end of the file has been reached.
        mutating func step() throws -> Bool {
            for _ in 0..<(FileAccess.stepBytes / RootedFiles.pieceBytes) {
                let piece: Void? = try pieces.next { digest.update($0) }
                if piece == nil { return true }
            }
            return false
        }
    }

    func run(_ files: FileAccess, _ context: JobContext) async throws -> HashOutput {
        let path = try RootedPath(path)
        let algorithm = algorithm ?? .sha256
        let state = try await files.threads.run {
            StepState<Progress?>(try Progress(try files.roots.file(path), algorithm))
        }
        let output = try await files.threads.inSteps {
            try state.use { state -> FileThreads.Step<HashOutput> in
                guard var progress = state.take() else { preconditionFailure("a step after the last") }
                guard try progress.step() else {
                    if progress.before.bytes > 0 {
                        context.progress(Double(progress.pieces.offset) / Double(progress.before.bytes))
                    }
                    state = consume progress
                    return .more
                }
                let (bytes, after) = (progress.pieces.offset, try progress.pieces.file.status())
                guard bytes == progress.before.bytes, after.modifiedNanoseconds == progress.before.modifiedNanoseconds
                else { throw FileError(.busy, "\(path)", "changed while it was being read") }
                return .done(
                    HashOutput(
                        path: "\(path)", algorithm: algorithm, digest: progress.digest.hexadecimal(), bytes: bytes))
            }
        }
        files.metrics.read(Int(output.bytes))
        if let expected, expected.lowercased() != output.digest {
            throw JobFailure(
                .permanent, code: "file.checksum-mismatch",
                message:
                    "'\(path)' has the \(algorithm.rawValue) checksum \(output.digest), expected \(expected.lowercased())"
            )
        }
        return output
    }
}

extension Digest.Algorithm {
    /// Hexadecimal digits of a digest.
    fileprivate var digits: Int {
        switch self {
        case .sha256: 64
        case .sha512: 128
        case .sha1: 40
        case .md5: 32
        case .crc32: 8
        }
    }
}

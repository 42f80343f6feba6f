/// A handler or the body of a step has returned, but the ledger cannot have its value. For example, it has `Double.nan`, or is too large.
///
/// The work is done, so this is no failure, and nothing runs again. The job has succeeded without an output, or the step has ended
/// without a result. Only the code that reads the value gets an error, with this reason.
package struct UnstorableOutput: Error, Sendable, Equatable, CustomStringConvertible {
    /// Completes the sentence "the output was not stored: …".
    package let reason: String

    /// The kind of the note in a job's list of errors. No handler can fail with this kind. See `gaia.output_error`.
    package static let kind = "output"

    package init(_ reason: String) { self.reason = reason.repaired(lengthMax: 1_000) }

    /// Nil if the JSON text is within `limits.output_bytes`.
    package init?(sizeOf json: String, bytesMax: Int) {
        guard json.utf8.count > bytesMax else { return nil }
        self.init(
            "it has \(json.utf8.count) bytes, and the limit is \(bytesMax) (limits.output_bytes); store it elsewhere, "
                + "and return a reference")
    }

    /// - Parameter message: of the database, for example about a constraint of the application.
    package init(refusal message: String) { self.init("the database has refused it: \(message)") }

    /// Reads the last error of a job that has succeeded. Nil unless it is the note about its output.
    package init?(lastError: RawJSON?) {
        guard let lastError, lastError["kind"]?.string == Self.kind else { return nil }
        self.init(lastError["message"]?.string ?? "")
    }

    package var description: String { "the output was not stored: \(reason)" }

    /// The note for the job's list of errors, as JSON text.
    package func document(attempt: Int, worker: String) -> String {
        JSONWriter.object { json in
            json.member("kind", Self.kind)
            json.member("code", "output.unstorable")
            json.member("message", reason)
            json.member("attempt", attempt)
            json.member("worker", worker)
        }.text
    }
}

extension PayloadCoding {
    /// Encodes what a handler or the body of a step has returned.
    ///
    /// - Throws: ``UnstorableOutput``, whatever the value's `encode(to:)` throws.
    package static func output(_ value: some Encodable) throws -> String {
        do {
            return try encode(value)
        } catch EncodingError.invalidValue(_, let context) {
            let path = context.codingPath.map { $0.intValue.map { "\($0)" } ?? $0.stringValue }.joined(separator: ".")
            let place = path.isEmpty ? "it" : "its member '\(path)'"
            throw UnstorableOutput("\(place) cannot be written as JSON: \(context.debugDescription)")
        } catch {
            throw UnstorableOutput("it cannot be written as JSON: \(JobFailure(error).message)")
        }
    }
}

/// The parameters of a built-in job that exists for its output, such as one that reads a file. Without that output, a success would not be
/// true. So the job fails instead, unless it must not be repeated: then it has had an effect, which a failure would deny.
package protocol ReadingParameters {}

import FoundationEssentials
import Outbound
import ProcessRunner
import RootedFiles
import Roots
import SubsystemKit
import TextEncodings

/// The output of `process.run.v1` and `process.run-once.v1`.
package struct RunOutput: Codable, Sendable {
    /// What a program wrote: text if it is UTF-8, else Base64; or the file that has it.
    package struct Written: Codable, Sendable {
        package fileprivate(set) var text: String?
        package fileprivate(set) var base64: String?
        /// How many bytes the program wrote. If `truncated`, only some of them are here.
        package let bytes: Int
        package let truncated: Bool
        package let file: FileReference?

        fileprivate init(_ captured: CapturedOutput, keeping count: Int, _ place: WholeOutput.Place) {
            var output = captured
            output.bytes = Array(output.bytes.prefix(count))
            file = if case .file(let file) = place { file } else { nil }
            bytes = output.byteCount
            guard case .result = place else {
                (text, base64, truncated) = (nil, nil, false)
                return
            }
            truncated = output.isTruncated
            // Without an incomplete character at its end, truncated text is still valid text.
            let kept = output.bytes.dropLast(output.isTruncated ? output.bytes.cutCharacterBytes : 0)
            let text = String(validating: kept, as: UTF8.self)
            self.text = text
            base64 = text == nil ? Data(output.bytes).base64EncodedString() : nil
        }
    }

    package let exit: Int32
    package private(set) var stdout: Written
    package private(set) var stderr: Written
    /// The file or directory of each output of the command.
    package let outputs: [String: SavedOutput]?
    /// The changes to the job's working directory, if the program could change it.
    package let directory: SavedOutput?
    /// The members that are left out because they contain the secret of a credential, such as `stdout.text`.
    package private(set) var withheld: [String]?
    package let durationMilliseconds: Int64
    /// The processor time of all its processes.
    package let userMilliseconds: Int64
    package let systemMilliseconds: Int64
    /// The peak resident memory of its largest process.
    package let residentBytesMax: Int
    /// Processes that outlived the program and were killed.
    package let strays: Int

    enum CodingKeys: String, CodingKey {
        case exit, stdout, stderr, outputs, directory, withheld, strays
        case durationMilliseconds = "duration_ms"
        case userMilliseconds = "user_ms"
        case systemMilliseconds = "system_ms"
        case residentBytesMax = "max_resident_bytes"
    }

    /// - Parameter count: how many bytes of each stream to keep. `end` has more, so that a secret at the cut is found.
    init(
        _ end: ProcessEnd, keeping count: Int, without secrets: UsedSecrets, stdout: WholeOutput.Place,
        stderr: WholeOutput.Place, outputs: [String: SavedOutput], directory: SavedOutput?
    ) {
        // If a signal terminates the program, the job fails and has no output. So this is never -1 in a result.
        exit = if case .exited(let status) = end.status { status } else { -1 }
        self.stdout = Written(end.output, keeping: count, stdout)
        self.stderr = Written(end.error, keeping: count, stderr)
        self.outputs = outputs.isEmpty ? nil : outputs
        self.directory = directory
        durationMilliseconds = end.duration.milliseconds
        userMilliseconds = end.userTime.milliseconds
        systemMilliseconds = end.systemTime.milliseconds
        residentBytesMax = end.residentBytesMax
        strays = end.strayCount
        let streams: [(String, CapturedOutput, WholeOutput.Place, WritableKeyPath<RunOutput, Written>)] = [
            ("stdout", end.output, stdout, \.stdout), ("stderr", end.error, stderr, \.stderr),
        ]
        for (name, captured, place, member) in streams {
            if case .withheld = place { withheld = (withheld ?? []) + ["\(name).file"] }
            guard case .result = place, secrets.occur(in: captured.bytes, before: count) else { continue }
            withheld = (withheld ?? []) + ["\(name).\(self[keyPath: member].text == nil ? "base64" : "text")"]
            self[keyPath: member].text = nil
            self[keyPath: member].base64 = nil
        }
    }
}

import Foundation
import Glibc
import LoadGenerators
import RootedFiles

/// File operations for tests that need a separate process, to kill it or to measure its memory.
@main
struct FileWork {
    static func main() async throws {
        let arguments = Array(CommandLine.arguments.dropFirst())
        switch arguments.first {
        case "half" where arguments.count == 4: try writeHalf(arguments[1], arguments[2], token: arguments[3])
        case "weigh" where arguments.count == 3:
            let figures = try await FileLoad.large(bytes: Int(arguments[2]) ?? 0, in: arguments[1])
            print(figures.residentBytesPeak - figures.residentBytesBefore, figures.residentBytesPeak)
        default:
            print("half ROOT NAME TOKEN | weigh DIRECTORY BYTES")
            exit(64)
        }
    }

    /// Writes half of a file, prints a line, and waits until it is killed.
    private static func writeHalf(_ directory: String, _ name: String, token: String) throws {
        let roots = try FileRoots([FileRoot(name: "data", directory: directory)])
        var file = try AtomicFile.open(
            name, in: roots.directory(RootedPath("data:"), for: .writing),
            writer: FileWriter(key: "file/job", token: Int64(token) ?? 1))
        try [UInt8](repeating: 0x61, count: 1 << 20).withUnsafeBytes { try file.write($0) }
        try file.sync()
        print("half written")
        fflush(nil)
        // Used after the wait, so that it is not released earlier, which would delete the temporary file.
        while true {
            pause()
            try file.sync()
        }
    }
}

import FleetTestKit
import Foundation
import Testing

/// A user's file. A comment at the end of a line has a part of the error for that line. The other lines must compile.
private let source = """
    import GAIAFleetTesting

    struct Mail: JobParameters { static let type: JobType = "shop.mail.v1" }
    struct Ship: JobParameters {
        typealias Output = String
        static let type: JobType = "shop.ship.v1"
        static let weighed = JobSignal<Int>("weighed")
        static let packed = JobSignal<Void>("packed")
    }
    struct Quote: JobParameters {
        struct Output { var cents = 0 }
        static let type: JobType = "shop.quote.v1"
    }

    func handlers() {
        _ = JobDefinition(Ship.self) { _, context in context.key }
        _ = JobDefinition(Mail.self) { _, context in try await context.call("ship", Ship()) }
        _ = JobDefinition(Ship.self) { _, context in context.attempt }  // 'Int' to closure result type 'Ship.Output'
        _ = JobDefinition(Mail.self) { _, context in return context.key }  // its job type must declare it
        _ = JobDefinition(Quote.self) { _, _ in Quote.Output() }  // 'Quote.Output' conform to 'Encodable'
    }

    func waits(_ context: JobContext) async throws {
        let _: Int = try await context.signal(Ship.weighed)
        try await context.signal(Ship.packed)
        try await context.call("mail", Mail())
        let _: String = try await context.signal(Ship.weighed)  // 'Int'
        let _: Int = try await context.call("ship", Ship())  // 'String'
    }

    func senders(_ handle: JobHandle<Ship>) async throws {
        try await handle.signal(Ship.weighed, 7)
        try await handle.signal(Ship.packed)
        try await handle.signal(Ship.weighed, "7")  // 'String'
        try await handle.signal(Ship.weighed)  // error
        let _: Int = try await handle.value(within: .zero)  // 'String'
    }

    func scripts() throws {
        let _: [ScriptEntry] = try [.signal(Ship.weighed, 7), .signal(Ship.packed), .call("ship", Ship.self, returns: "A-1")]
        _ = try ScriptEntry.signal(Ship.weighed, "7")  // 'String'
        _ = try ScriptEntry.call("ship", Ship.self, returns: 7)  // error
    }
    """

@Suite("What the compiler says to a user", .timeLimit(.minutes(30)))
struct CompilerTests {
    /// The compiler that has built the modules. It need not be in `PATH`, but it is beside the runtime that this process has loaded.
    private func compiler() throws -> String {
        let maps = try FileHandle(forReadingFrom: URL(fileURLWithPath: "/proc/self/maps")).readToEnd() ?? Data()
        let words = String(decoding: maps, as: UTF8.self).split(whereSeparator: \.isWhitespace)
        let suffix = "/lib/swift/linux/libswiftCore.so"
        let runtime = try #require(words.first { $0.hasSuffix(suffix) })
        return "\(runtime.dropLast(suffix.count))/bin/swiftc"
    }

    @Test("A wrong output or a wrong payload of a signal is an error in its line")
    func mistakes() async throws {
        let file = FileManager.default.temporaryDirectory.appendingPathComponent("mistakes-\(UUID()).swift")
        try source.write(to: file, atomically: false, encoding: .utf8)
        defer { try? FileManager.default.removeItem(at: file) }
        let modules = URL(fileURLWithPath: try Program.lab).deletingLastPathComponent().path + "/Modules"
        let arguments = ["-typecheck", "-swift-version", "6", "-I", modules, file.path]
        let output = try await Program.run(compiler(), arguments).output
        let messages = output.components(separatedBy: "\n").filter { !$0.contains(": note: ") }
        for (index, line) in source.components(separatedBy: "\n").enumerated() {
            let found = messages.filter { $0.hasPrefix("\(file.path):\(index + 1):") }
            let parts = line.components(separatedBy: "  // ")
            if parts.count == 1 {
                #expect(found.isEmpty, "\(line)")
            } else {
                #expect(found.contains { $0.contains(": error: ") && $0.contains(parts[1]) }, "\(line): \(output)")
            }
        }
    }
}

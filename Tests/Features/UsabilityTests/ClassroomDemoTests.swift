import FeatureTestKit
import FleetStack
import FleetTestKit
import Foundation
import TestSupport
import Testing

@Suite("Classroom demo", .wholeProduct, .long, .timeLimit(.minutes(30)))
struct ClassroomDemoTests {
    @Test("The classroom demo prints a code and an alert, and cleans up after Ctrl-C")
    func classroomDemo() async throws {
        let demo = try Program.start(Program.lab, ["demo", "classroom", "--for", "200s"])
        let hasAlert = try await demo.awaitOutput(containing: "Maya is ", within: testTimeout)
        try demo.signal(SIGINT)
        let status = await demo.exitStatus(within: testTimeout)
        #expect(hasAlert && status == .exited(0), "\(demo.capturedOutput)")
        #expect(demo.capturedOutput.contains("/sign-in#code="))
        #expect(!FileManager.default.fileExists(atPath: "\(Stack.defaultDirectory())-bench-\(demo.processID)"))
    }
}

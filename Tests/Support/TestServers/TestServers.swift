import FleetStack
import Foundation

/// `test-servers up DIRECTORY` starts a private RabbitMQ and PostgreSQL, and prints their addresses as JSON. `down` removes them.
///
/// `gaia-lab stack` can do that too, but it needs a build of the whole product.
@main
struct TestServers {
    static func main() async {
        let arguments = CommandLine.arguments.dropFirst()
        do {
            switch (arguments.count, arguments.first, arguments.last) {
            case (2, "up", let directory?):
                let stack = try await Stack.up(Stack.Options(directory: directory, detached: true))
                print(String(decoding: try JSONEncoder().encode(stack.addresses), as: UTF8.self))
            case (2, "down", let directory?):
                try await Stack.down(directory: directory, remove: true)
            default:
                throw StackError("usage: test-servers up|down DIRECTORY")
            }
        } catch {
            FileHandle.standardError.write(Data("\(error)\n".utf8))
            exit(1)
        }
    }
}

import Foundation
import GAIAFleetClient
import Greetings

let url = ProcessInfo.processInfo.environment["GAIA_AMQP_URL"] ?? "amqp://localhost/"

do {
    try await FleetClient(url: url, name: "greet").withConnection { client in
        let greeting = try await client.send(Greet(name: "Ada"), key: "greet-ada").value(within: .seconds(30))
        print(greeting.text)

        let handles = try await client.send(["Alan", "Grace"].map { (Greet(name: $0), "greet-\($0)") })
        for greeting in try await handles.values(within: .seconds(30)) { print(greeting.text) }

        try await client.send(GreetClass(names: ["Edsger", "Barbara"]), key: "7b", options: JobOptions(attemptsMax: 3))
    }
} catch {
    print("greet: \(error)")
    exit(1)
}

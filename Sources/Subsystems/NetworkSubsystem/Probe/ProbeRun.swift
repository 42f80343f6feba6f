import AddressPolicy
import FleetModel
import FoundationEssentials
import NetworkClient

extension NetworkSubsystem {
    var probe: JobDefinition {
        JobDefinition(
            ProbeParameters.self, summary: "connects to a server; returns the connection times and the TLS certificate",
            timeout: .milliseconds(ProbeParameters.timeoutMillisecondsMax + 60_000)
        ) { [self] (parameters: ProbeParameters, context: JobContext) -> ProbeOutput in
            do {
                return try await semaphore.withPermit(within: settings.limitWait) {
                    try await context.limits.withPermit("network.connections") {
                        try await context.limits.spend(1, of: "network.host.\(parameters.host.lowercased())")
                        return try await metrics.probing { try await probe(parameters) }
                    }
                }
            } catch let error as NetworkError {
                throw JobFailure(error)
            }
        }
    }

    /// Maximum number of addresses to try.
    static let addressesMax = 4

    private func probe(_ parameters: ProbeParameters) async throws -> ProbeOutput {
        let deadline =
            ContinuousClock.now
            + .milliseconds(parameters.timeoutMilliseconds ?? ProbeParameters.timeoutMillisecondsDefault)
        let begin = ContinuousClock.now
        var last: (endpoint: Endpoint?, error: NetworkError)
        var resolved: Duration = .zero
        do {
            let endpoints = try await addresses(parameters)
            resolved = ContinuousClock.now - begin
            last = (nil, NetworkError(.noAnswer, "the name \(parameters.host) has no address"))
            for endpoint in endpoints.prefix(Self.addressesMax) {
                do {
                    let report = try await prober.probe(
                        endpoint, serverName: parameters.usesTLS ? serverName(parameters) : nil, until: deadline)
                    return try judged(output(parameters, report, resolved), parameters)
                } catch let error as NetworkError where error.kind == .unreachable || error.kind == .timeout {
                    last = (endpoint, error)
                }
            }
        } catch let error as NetworkError where error.kind == .noAnswer {
            last = (nil, error)
        }
        metrics.probed(.unreachable)
        if settings.addresses.proxy != nil {
            last.error = NetworkError(last.error.kind, "\(last.error.message); probes do not use the proxy")
        }
        if let require = parameters.require, require != .nothing { throw JobFailure(last.error) }
        return ProbeOutput(
            host: parameters.host, port: parameters.port, reachable: false, address: last.endpoint?.description,
            error: last.error.message, resolveMilliseconds: resolved.fractionalMilliseconds, connectMilliseconds: nil,
            tls: nil)
    }

    private func serverName(_ parameters: ProbeParameters) -> String {
        let name = parameters.serverName ?? parameters.host
        // Certificates do not have the trailing dot of an absolute name.
        return name.hasSuffix(".") ? String(name.dropLast()) : name
    }

    /// The host's addresses that are allowed. The probe connects to exactly these, so it does not matter if the name changes
    /// between the check and the connection (DNS rebinding).
    private func addresses(_ parameters: ProbeParameters) async throws -> [Endpoint] {
        guard let port = UInt16(exactly: parameters.port) else { return [] }
        let all = try await resolver.addresses(of: parameters.host, port: port)
        var allowed: [Endpoint] = []
        var refusal: (endpoint: Endpoint, kind: AddressKind)?
        for endpoint in all {
            guard let address = IPAddress(bytes: endpoint.bytes) else { continue }
            switch settings.addresses.judge(address, host: parameters.host) {
            case .allowed: allowed.append(endpoint)
            case .refused(let kind): refusal = refusal ?? (endpoint, kind)
            }
        }
        guard allowed.isEmpty, let refusal else { return allowed }
        metrics.probed(.refused)
        throw JobFailure(
            .permanent, code: "network.address-refused",
            message: "connections to \(refusal.endpoint), a \(refusal.kind.rawValue) address, are not allowed; "
                + "if jobs should reach it, add it to network.allow")
    }

    private func judged(_ output: ProbeOutput, _ parameters: ProbeParameters) throws -> ProbeOutput {
        if parameters.require == .verified, output.tls?.verified != true {
            throw JobFailure(
                .transient, code: "network.not-verified",
                message: "the certificate is not valid: \(output.tls?.flaw ?? "the server sent none")")
        }
        return output
    }

    private func output(_ parameters: ProbeParameters, _ report: Prober.Report, _ resolved: Duration) -> ProbeOutput {
        var tls: ProbeOutput.TLS?
        var handshake: Duration?
        switch report.tls {
        case nil: break
        case .success(let session):
            handshake = session.duration
            tls = ProbeOutput.TLS(
                version: session.version, cipher: session.cipher,
                handshakeMilliseconds: session.duration.fractionalMilliseconds,
                verified: session.verificationError == nil,
                flaw: session.verificationError, certificate: session.certificate.map { ProbeOutput.Certificate($0) },
                chainLength: session.chainLength)
        case .failure(let error):
            tls = ProbeOutput.TLS(
                version: nil, cipher: nil, handshakeMilliseconds: nil, verified: false, flaw: error.message,
                certificate: nil, chainLength: 0)
        }
        metrics.probed(.connected, connect: report.connect, handshake: handshake)
        return ProbeOutput(
            host: parameters.host, port: parameters.port, reachable: true, address: report.endpoint.description,
            error: nil, resolveMilliseconds: resolved.fractionalMilliseconds,
            connectMilliseconds: report.connect.fractionalMilliseconds, tls: tls)
    }
}

extension ProbeOutput.Certificate {
    init(_ certificate: PeerCertificate) {
        func date(_ seconds: Int64?) -> String? {
            seconds.map { Date(timeIntervalSince1970: Double($0)).formatted(.iso8601) }
        }
        subject = certificate.subject
        issuer = certificate.issuer
        names = certificate.names
        nameCount = certificate.nameCount
        notBefore = date(certificate.notBefore)
        notAfter = date(certificate.notAfter)
        daysLeft = certificate.notAfter.map { Int((Double($0) - Date.now.timeIntervalSince1970) / 86_400) }
        fingerprint = certificate.fingerprint
    }
}

extension Duration {
    /// Rounded to microseconds.
    var fractionalMilliseconds: Double { (self / .microseconds(1)).rounded() / 1_000 }
}

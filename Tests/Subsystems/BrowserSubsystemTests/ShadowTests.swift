import Testing

@testable import BrowserSubsystem

extension BrowserTests {
    @Suite("Shadow roots")
    struct ShadowTests {
        @Test("Text, links and HTML include open shadow roots, in rendered order")
        func content() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(
                VisitParameters(url: server.url("shadow"), want: [.text, .links, .html]))
            #expect(output.text.text.string == "first\nTitle\n\nBefore nested link after\n\nslotted fallback\nlast")
            let links = (0..<output.links.count).map { output.links[$0].text.string }
            #expect(links == ["first", "nested link", "slotted", "last"])
            #expect(output.html.text.string?.contains(#"<template shadowrootmode="open"><a href="/nested">"#) == true)
        }

        @Test("A page in a shadow root has the text that innerText gives without one")
        func layouts() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(
                VisitParameters(url: server.url("layouts"), want: [.text], evaluate: "plain"))
            #expect(output.text.text.string ?? "no text" == output.value.string)
        }

        @Test("Fields with names such as childNodes do not break reading or clicking a form")
        func namedFields() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(
                VisitParameters(url: server.url("named-fields"), want: [.text, .links, .html]))
            #expect(output.text.text.string == "A\nshadow")
            #expect(output.links.count == 1)
            _ = try await fixture.script(server.url("named-fields"), .click(selector: "form", count: 1))
        }

        @Test("Steps find, wait for and use elements in open shadow roots")
        func steps() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.script(
                server.url("shadow-form"),
                .type(selector: "#two > [name='a b']", text: "replaced", clear: true),
                .type(selector: "#two", text: "second", clear: true),
                .type(selector: "input", text: "first", clear: false),
                .select(selector: "nothing, #form select", values: ["L"]),
                .click(selector: "select + button", count: 1),
                .click(selector: "#bold", count: 1),
                .wait(.text("Thank you")),
                .wait(.selector("div:not(#one, #two) p", .visible)),
                .evaluate(
                    expression: "[one, two, form].map(host => host.shadowRoot.firstElementChild.value).concat(clicks)"))
            #expect(output.steps[9].value.strings == ["first", "second", "L", "plain", "bold"])
        }
    }
}

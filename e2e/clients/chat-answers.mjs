// The answers of chat.mjs.

export const steps = `## Install it

1. **Download** the program.
   - On Linux, take the \`deb\`.
   - On a Mac, take the archive.
2. Write a Makefile:

   \`\`\`make
   all:
   \techo "hello" # greets

   - not a step
   \`\`\`

3. Check it:
   1. first this
   2. then that
4. Done, for $5 and $10, or $5-$10, in $HOME/$USER.

| Name | Size | |
|:--|--:|--|
| a \\| b | 1<br>2 | AT&amp;T |

- [x] packed
- [ ] sent

> Read [the manual][m], ~~twice~~.

[m]: https://example.com/manual?a=1&b=2
`

export const formulas = String.raw`Energy is $E = mc^2$, or \(a_1 + b_1\). The roots are:
$$
x
=
\frac{-b \pm \sqrt{b^2 - 4ac}}{2a}
- 0
$$

\[ \sum_{i=1}^n i \]

This is none: $\frac{1$.`

export const tag = '<img src=x onerror=alert(1)>'

export const hostile = String.raw`${tag}<script>alert(1)</script>

<iframe src="/api/v1/keys"></iframe> **bold**

[a](javascript:alert(1)) [b](JaVaScRiPt:alert(1)) [c](data:text/html,x) [d](/api/v1/keys) [e](//example.com) [f](&#106;avascript:alert(1)) <javascript:alert(1)>
[g](mailto:ann@example.com) ![a cat](https://example.com/cat.png) ![own](mark.svg?secret)

$\href{javascript:alert(1)}{x}$ $\includegraphics{mark.svg?secret}$ $\def\a{\a\a}\a$ $\rule{9999em}{9999em}$ $\ref{say}$

$$x \tag{1} \label{say}$$

# ${tag}

| ${tag} | ${'wide'.repeat(100)} |
|--|--|
| ${'w'.repeat(300)} | &#xFDD0; |

~~~${tag}
${tag}${'x'.repeat(300)}
~~~

${'y'.repeat(300)}

${'- '.repeat(40)}deep`

// Each of these would keep a library, and so the page, busy for minutes, or make some 100,000 elements. The last formula is harmless.
export const costly = String.raw`${'|a'.repeat(1000)}|
${'|-'.repeat(1000)}|
${'a\n'.repeat(500)}
$\begin{alignedat}{999999999}a&b\end{alignedat}$

$$\def\a{${'x'.repeat(1000)}}${'\\a'.repeat(300)}$$

$$\begin{matrix}${'&'.repeat(2000)}${'\\\\'.repeat(1200)}\end{matrix}$$

$$\begin{alignedat}{2} a &= \begin{pmatrix} 1 & 2 \\ 3 & 4 \end{pmatrix} \end{alignedat}$$`

export const stairs = Array.from({ length: 40 }, (_, i) => '>'.repeat(40 - i) + ' step ' + i).join('\n')

// A pattern of the highlighter never ends with this code.
export const endless = '```html\n<a b="' + '\\'.repeat(200) + '\n```\n\nStill here.'

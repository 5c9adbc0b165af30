-- Returns all results and errors of the pattern functions as one text, for comparisons with Lua's own functions.
local text, pattern, template = ARGV[1], ARGV[2], ARGV[3]
local results = {}

local function note(...)
  for index = 1, select("#", ...) do
    local value = select(index, ...)
    results[#results + 1] = type(value) .. " " .. tostring(value)
  end
  return ...
end

for _, start in ipairs({ 1, 3, -2, 99 }) do
  note(pcall(string.find, text, pattern, start))
  note(pcall(string.match, text, pattern, start))
end
note(pcall(string.gsub, text, pattern, template))
note(pcall(string.gsub, text, pattern, note, 2))
local matches = string.gmatch(text, pattern)
repeat
  local succeeded, found = note(pcall(matches))
until not (succeeded and found)
return table.concat(results, ", ")
